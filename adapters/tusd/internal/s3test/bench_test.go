package s3test

import (
	"bytes"
	"io"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tus/tusd/v2/pkg/filestore"
	"github.com/tus/tusd/v2/pkg/handler"

	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/redislocktest"
)

// BenchmarkS3 uploads 20 parts to the imitated bucket, which has no limit on all its connections together. A part takes
// 200 ms there, and a request 10 ms. The parts have 50 KiB, so the extra copy on disk hardly counts.
//
// The ratios in the adapter's README are from one run on two cores of an AMD EPYC:
//
//	go test -run '^$' -bench . ./internal/s3test
func BenchmarkS3(b *testing.B) {
	const part, perPart, latency = 50 * kib, 200 * time.Millisecond, 10 * time.Millisecond
	slow := func(c call) error { return delayed(latency + perPart*time.Duration(c.size)/part)(c) }
	file := randomBytes(20 * part)
	for _, c := range []struct {
		name    string
		speed   float64 // of the client, against one connection to the bucket
		request int
	}{
		{"quarter", 0.25, len(file)},
		{"equal", 1, len(file)},
		{"fourfold", 4, len(file)},
		{"tenfold", 10, len(file)},
		{"tenfold in short requests", 10, part / 5},
	} {
		b.Run(c.name, func(b *testing.B) {
			useStore := func(composer *handler.StoreComposer) { newS3Store(b, newBucket(), slow).UseIn(composer) }
			compare(b, useStore, file, c.request, func(body io.Reader) io.Reader {
				return &uplink{Reader: body, perByte: time.Duration(float64(perPart) / part / c.speed)}
			})
		})
	}
}

func BenchmarkFilestore(b *testing.B) {
	file := randomBytes(8 << 20)
	compare(b, filestore.New(b.TempDir()).UseIn, file, len(file), func(body io.Reader) io.Reader { return body })
}

// compare reports the time of an upload with the wrapped store, as a multiple of that with the locks alone.
func compare(b *testing.B, useStore func(*handler.StoreComposer), file []byte, perRequest int, pace func(io.Reader) io.Reader) {
	locker := tusdlock.New(redislocktest.New(b).LockManager)
	upload := func(useLocker func(*handler.StoreComposer)) time.Duration {
		composer := handler.NewStoreComposer()
		useStore(composer)
		useLocker(composer)
		h, err := serveWith(composer)
		require.NoError(b, err)
		tusd, start := instance{h}, time.Now()
		url := tusd.serve(request("POST", "http://tusd/files/", nil, "Upload-Length", strconv.Itoa(len(file)))).Header().Get("Location")
		for offset := 0; offset < len(file); offset += perRequest {
			body := pace(bytes.NewReader(file[offset : offset+perRequest]))
			require.Equal(b, http.StatusNoContent, tusd.serve(patch(url, strconv.Itoa(offset), body)).Code)
		}
		took := time.Since(start)
		require.Equal(b, http.StatusNoContent, tusd.serve(request("DELETE", url, nil)).Code)
		return took
	}
	var wrapped, plain time.Duration
	for b.Loop() {
		plain += upload(func(c *handler.StoreComposer) { c.UseLocker(locker) })
		wrapped += upload(locker.UseIn)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(wrapped)/float64(plain), "wrapped/plain")
}

// An uplink takes its time for each byte, and sends nothing while nobody reads.
type uplink struct {
	io.Reader
	perByte time.Duration
	owed    time.Duration // negative after a sleep that was too long
}

func (u *uplink) Read(p []byte) (int, error) {
	n, err := u.Reader.Read(p[:min(len(p), 5*kib)])
	start := time.Now()
	u.owed += u.perByte * time.Duration(n)
	time.Sleep(u.owed)
	u.owed -= time.Since(start)
	return n, err
}
