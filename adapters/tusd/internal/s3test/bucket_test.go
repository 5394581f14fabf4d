package s3test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/tus/tusd/v2/pkg/s3store"
)

// A bucket is an imitation of S3 in memory, for the real s3store. It has room for one multipart upload at a time.
type bucket struct {
	mu      sync.Mutex
	objects map[string][]byte
	parts   map[int32][]byte // nil unless a multipart upload is open
	sizes   []int            // of the parts of the completed object
}

func newBucket() *bucket { return &bucket{objects: map[string][]byte{}} }

// object returns the completed object, or nil.
func (b *bucket) object() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	for key, data := range b.objects {
		if !strings.Contains(key, ".") {
			return data
		}
	}
	return nil
}

// A call is a request on its way to the bucket.
type call struct {
	ctx   context.Context
	kind  string       // "write" for a part or a tail, "info", "list", "complete", "download", "remove" or "other"
	size  int          // of a write
	apply func() error // makes it arrive
}

// A network decides when a call arrives, and what its sender hears.
type network func(call) error

func direct(c call) error {
	if err := c.ctx.Err(); err != nil {
		return err
	}
	return c.apply()
}

// An s3Client connects one instance to a bucket.
type s3Client struct {
	s3store.S3API // the calls that the tests do not need
	*bucket
	network network
}

type s3Option = func(*s3.Options)

func (c s3Client) send(ctx context.Context, kind string, size int, apply func() error) error {
	return c.network(call{ctx, kind, size, func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		return apply()
	}})
}

// sendIfOpen sends a call that needs the multipart upload.
func (c s3Client) sendIfOpen(ctx context.Context, kind string, size int, apply func() error) error {
	return c.send(ctx, kind, size, func() error {
		if c.parts == nil {
			return new(types.NoSuchUpload)
		}
		return apply()
	})
}

func etag(data []byte) *string { return aws.String(fmt.Sprintf("%x", sha256.Sum256(data))) }

func (c s3Client) CreateMultipartUpload(ctx context.Context, _ *s3.CreateMultipartUploadInput, _ ...s3Option) (*s3.CreateMultipartUploadOutput, error) {
	return &s3.CreateMultipartUploadOutput{UploadId: aws.String("multipart")}, c.send(ctx, "other", 0, func() error {
		c.parts = map[int32][]byte{}
		return nil
	})
}

func (c s3Client) UploadPart(ctx context.Context, in *s3.UploadPartInput, _ ...s3Option) (*s3.UploadPartOutput, error) {
	data, err := io.ReadAll(in.Body)
	if err != nil {
		return nil, err
	}
	return &s3.UploadPartOutput{ETag: etag(data)}, c.sendIfOpen(ctx, "write", len(data), func() error {
		c.parts[*in.PartNumber] = data
		return nil
	})
}

func (c s3Client) ListParts(ctx context.Context, _ *s3.ListPartsInput, _ ...s3Option) (*s3.ListPartsOutput, error) {
	out := new(s3.ListPartsOutput)
	return out, c.sendIfOpen(ctx, "list", 0, func() error {
		for _, number := range slices.Sorted(maps.Keys(c.parts)) {
			data := c.parts[number]
			out.Parts = append(out.Parts, types.Part{PartNumber: &number, Size: aws.Int64(int64(len(data))), ETag: etag(data)})
		}
		return nil
	})
}

func (c s3Client) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, _ ...s3Option) (*s3.CompleteMultipartUploadOutput, error) {
	return new(s3.CompleteMultipartUploadOutput), c.send(ctx, "complete", 0, func() error {
		if c.parts == nil && c.objects[*in.Key] != nil {
			return nil // a repeated completion may succeed
		}
		var object []byte
		var sizes []int
		for _, part := range in.MultipartUpload.Parts {
			data := c.parts[*part.PartNumber]
			if *etag(data) != *part.ETag {
				return errors.New("InvalidPart")
			}
			object, sizes = append(object, data...), append(sizes, len(data))
		}
		c.objects[*in.Key], c.sizes, c.parts = object, sizes, nil
		return nil
	})
}

func (c s3Client) AbortMultipartUpload(ctx context.Context, _ *s3.AbortMultipartUploadInput, _ ...s3Option) (*s3.AbortMultipartUploadOutput, error) {
	return new(s3.AbortMultipartUploadOutput), c.sendIfOpen(ctx, "other", 0, func() error {
		c.parts = nil
		return nil
	})
}

func (c s3Client) PutObject(ctx context.Context, in *s3.PutObjectInput, _ ...s3Option) (*s3.PutObjectOutput, error) {
	data, err := io.ReadAll(in.Body)
	if err != nil {
		return nil, err
	}
	kind, size := "info", 0
	if strings.HasSuffix(*in.Key, ".part") {
		kind, size = "write", len(data)
	}
	return new(s3.PutObjectOutput), c.send(ctx, kind, size, func() error {
		c.objects[*in.Key] = data
		return nil
	})
}

func (c s3Client) GetObject(ctx context.Context, in *s3.GetObjectInput, _ ...s3Option) (*s3.GetObjectOutput, error) {
	out, kind := new(s3.GetObjectOutput), "other"
	if !strings.Contains(*in.Key, ".") {
		kind = "download"
	}
	return out, c.send(ctx, kind, 0, func() error {
		data, exists := c.objects[*in.Key]
		if !exists {
			return new(types.NoSuchKey)
		}
		out.Body, out.ContentLength = io.NopCloser(bytes.NewReader(data)), aws.Int64(int64(len(data)))
		return nil
	})
}

func (c s3Client) HeadObject(ctx context.Context, in *s3.HeadObjectInput, _ ...s3Option) (*s3.HeadObjectOutput, error) {
	out, err := c.GetObject(ctx, &s3.GetObjectInput{Key: in.Key})
	return &s3.HeadObjectOutput{ContentLength: out.ContentLength}, err
}

func (c s3Client) DeleteObject(ctx context.Context, in *s3.DeleteObjectInput, _ ...s3Option) (*s3.DeleteObjectOutput, error) {
	return new(s3.DeleteObjectOutput), c.send(ctx, "other", 0, func() error {
		delete(c.objects, *in.Key)
		return nil
	})
}

func (c s3Client) DeleteObjects(ctx context.Context, in *s3.DeleteObjectsInput, _ ...s3Option) (*s3.DeleteObjectsOutput, error) {
	return new(s3.DeleteObjectsOutput), c.send(ctx, "remove", 0, func() error {
		for _, object := range in.Delete.Objects {
			delete(c.objects, *object.Key)
		}
		return nil
	})
}
