package s3test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tus/tusd/v2/pkg/handler"
	"github.com/tus/tusd/v2/pkg/s3store"

	"github.com/redislock/redislock"
	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// The tests have s3store's default sizes in KiB in place of MiB.
const kib = 1 << 10

var errS3 = errors.New("SlowDown")

func randomBytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data)
	return data
}

func newS3Store(t testing.TB, b *bucket, n network) s3store.S3Store {
	store := s3store.New("uploads", s3Client{bucket: b, network: n})
	store.MinPartSize, store.PreferredPartSize, store.TemporaryDirectory = 5*kib, 50*kib, t.TempDir()
	return store
}

// An s3Upload is a file of 160 KiB on its way to an imitated bucket.
type s3Upload struct {
	*testing.T
	*bucket
	locks   *redislocktest.Manager
	healthy instance // has a manager of its own, and no trouble with the bucket
	file    []byte
	url     string
}

func withS3Upload(t *testing.T, test func(u *s3Upload)) {
	synctest.Test(t, func(t *testing.T) {
		u := &s3Upload{T: t, bucket: newBucket(), locks: redislocktest.New(t), file: randomBytes(160 * kib)}
		u.healthy = u.instanceOn(u.locks.Another(), newS3Store(t, u.bucket, direct).UseIn)
		u.create("Upload-Length", strconv.Itoa(len(u.file)))
		test(u)
		time.Sleep(time.Minute) // for tusd's goroutines, which outlast their requests
	})
}

func (u *s3Upload) create(headers ...string) {
	u.url = u.healthy.serve(request("POST", "http://tusd/files/", nil, headers...)).Header().Get("Location")
}

func (u *s3Upload) instanceOn(locks *redislock.LockManager, useStore func(*handler.StoreComposer)) instance {
	composer := handler.NewStoreComposer()
	useStore(composer)
	tusdlock.New(locks).UseIn(composer)
	tusd, err := serveWith(composer)
	require.NoError(u, err)
	return instance{tusd}
}

func (u *s3Upload) instance(n network) instance {
	return u.instanceOn(u.locks.LockManager, newS3Store(u, u.bucket, n).UseIn)
}

// patch carries the file from one offset to another, in KiB.
func (u *s3Upload) patch(from, to int) *http.Request {
	return patch(u.url, strconv.Itoa(from*kib), bytes.NewReader(u.file[from*kib:to*kib]))
}

func (u *s3Upload) send(to instance, r *http.Request) {
	u.Helper()
	answer := to.serve(r)
	require.Equal(u, http.StatusNoContent, answer.Code, answer.Body)
}

func (u *s3Upload) loseLock() { u.locks.Lose("tusd:" + path.Base(u.url)) }

// loseLockUnnoticed deletes the key. A request of the holder that is due at this instant comes first, or it would find
// the loss in some runs.
func (u *s3Upload) loseLockUnnoticed() {
	synctest.Wait()
	u.locks.Client().Del(u.Context(), "tusd:"+path.Base(u.url))
}

func (u *s3Upload) offset() int {
	u.Helper()
	head := u.healthy.serve(request("HEAD", u.url, nil))
	require.Equal(u, http.StatusOK, head.Code)
	offset, err := strconv.Atoi(head.Header().Get("Upload-Offset"))
	require.NoError(u, err)
	return offset
}

// requireResumed sends what the store lacks, as a client does after an error.
func (u *s3Upload) requireResumed() {
	u.Helper()
	offset := u.offset()
	u.send(u.healthy, patch(u.url, strconv.Itoa(offset), bytes.NewReader(u.file[offset:])))
	u.requireFinished()
}

func (u *s3Upload) requireFinished() {
	u.Helper()
	require.True(u, bytes.Equal(u.file, u.object()), "the object differs from the file, and has %d bytes", len(u.object()))
}

func (u *s3Upload) requireDiscarded(answer *httptest.ResponseRecorder) {
	u.Helper()
	require.Contains(u, answer.Body.String(), "ERR_UPLOAD_DISCARDED")
	require.Equal(u, http.StatusInternalServerError, answer.Code)
	require.Equal(u, http.StatusNotFound, u.healthy.serve(request("HEAD", u.url, nil)).Code)
	require.Empty(u, u.objects)
	require.Nil(u, u.parts)
}

// at gives the nth call of a kind to trouble, and the others to n.
func (n network) at(kind string, nth int32, trouble network) network {
	var count atomic.Int32
	return func(c call) error {
		if c.kind == kind && count.Add(1) == nth {
			return trouble(c)
		}
		return n(c)
	}
}

// each gives all calls of a kind to trouble, and the others to n.
func (n network) each(kind string, trouble network) network {
	return func(c call) error {
		if c.kind == kind {
			return trouble(c)
		}
		return n(c)
	}
}

var (
	fine      network = direct
	refused   network = func(call) error { return errS3 }
	replyLost network = func(c call) error { return errors.Join(c.apply(), errS3) }
	hanging   network = func(c call) error { <-c.ctx.Done(); return c.ctx.Err() }
)

func delayed(d time.Duration) network {
	return func(c call) error {
		select {
		case <-time.After(d):
		case <-c.ctx.Done():
		}
		return direct(c)
	}
}

// unstoppable arrives after d, even if its context has ended.
func unstoppable(d time.Duration) network {
	return func(c call) error { time.Sleep(d); return c.apply() }
}

func TestS3InterruptedWriteLeavesNoGap(t *testing.T) {
	for name, c := range map[string]struct {
		trouble   network
		meanwhile func(*s3Upload)
	}{
		"the lock is lost":        {hanging, (*s3Upload).loseLock},
		"tusd's grace ends":       {hanging, func(u *s3Upload) { u.healthy.serve(request("HEAD", u.url, nil)) }},
		"S3 refuses the write":    {refused, func(*s3Upload) {}},
		"the reply of S3 is lost": {replyLost, func(*s3Upload) {}},
	} {
		for _, tail := range []int{0, 3} {
			t.Run(name+", after a tail of "+strconv.Itoa(tail), func(t *testing.T) {
				withS3Upload(t, func(u *s3Upload) {
					u.send(u.healthy, u.patch(0, tail))
					// The trouble meets the piece that follows the tail, in whichever order the pieces are sent.
					answers := u.instance(fine.each("write", func(write call) error {
						if write.size >= 45*kib {
							return c.trouble(write)
						}
						return direct(write)
					})).inBackground(u.patch(tail, 52))
					time.Sleep(time.Second)
					c.meanwhile(u)
					require.NotEqual(u, http.StatusNoContent, (<-answers).Code)
					u.requireResumed()
				})
			})
		}
	}
}

// An instance that dies can check nothing, so no two pieces may ever be under way.
func TestS3GetsOnePieceAtATime(t *testing.T) {
	type embedding struct{ *s3store.S3Store }
	for name, c := range map[string]struct {
		change func(*s3store.S3Store)
		want   []int
	}{
		"defaults":          {func(*s3store.S3Store) {}, []int{48*kib + 1, 50 * kib, 50 * kib, 12*kib - 1}},
		"parts of one size": {func(s *s3store.S3Store) { s.MinPartSize = 50 * kib }, []int{50 * kib, 50 * kib, 50 * kib, 10 * kib}},
		"few parts":         {func(s *s3store.S3Store) { s.MaxMultipartParts = 2 }, []int{78*kib + 1, 80 * kib, 2*kib - 1}},
	} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				var underWay atomic.Int32
				store := newS3Store(u, u.bucket, fine.each("write", func(c call) error {
					defer underWay.Add(-1)
					if underWay.Add(1) > 1 {
						u.Error("two pieces are under way")
					}
					return delayed(time.Second)(c)
				}))
				c.change(&store)
				tusd := u.instanceOn(u.locks.LockManager, func(c *handler.StoreComposer) { c.UseCore(embedding{&store}) })
				u.send(tusd, u.patch(0, 3))
				u.send(tusd, u.patch(3, 160))
				u.requireFinished()
				require.Equal(u, c.want, u.sizes)
			})
		})
	}
}

func TestS3TakesRequestsOfAnySize(t *testing.T) {
	for _, size := range []int{2, 5, 45, 46, 50, 52, 100, 160} {
		for _, length := range [][]string{{"Upload-Length", "163840"}, {"Upload-Defer-Length", "1"}} {
			t.Run(strconv.Itoa(size)+" KiB, "+length[0], func(t *testing.T) {
				withS3Upload(t, func(u *s3Upload) {
					u.create(length...)
					tusd := u.instance(fine.each("write", delayed(time.Second)))
					for from := 0; from < 160; from += size {
						u.send(tusd, u.patch(from, min(from+size, 160)))
					}
					if length[0] == "Upload-Defer-Length" {
						last := u.patch(160, 160)
						last.Header.Set("Upload-Length", "163840")
						u.send(tusd, last)
					}
					u.requireFinished()
				})
			})
		}
	}
}

// A pacedBody yields a KiB after each pause.
type pacedBody struct {
	io.Reader
	pause time.Duration
}

func (b pacedBody) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p[:min(len(p), kib)])
	time.Sleep(b.pause * time.Duration(n) / kib)
	return n, err
}

func TestS3ClientSendsOnWhileAPartIsUnderWay(t *testing.T) {
	for name, c := range map[string]struct {
		inMemory string
		files    int // of s3store, and of the adapter
		seconds  int
	}{
		"with a disk": {"", 2, 160 + 30 + 40},
		"without one": {"1", 0, 160 - 3 + 4*40},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("TUSD_S3STORE_TEMP_MEMORY", c.inMemory)
			withS3Upload(t, func(u *s3Upload) {
				store := newS3Store(u, u.bucket, fine.each("write", delayed(40*time.Second)))
				start := time.Now()
				answers := u.instanceOn(u.locks.LockManager, store.UseIn).inBackground(patch(u.url, "0", pacedBody{bytes.NewReader(u.file), time.Second}))
				time.Sleep(time.Minute)
				requireFiles(u.T, store.TemporaryDirectory, c.files)
				require.Equal(u, http.StatusNoContent, (<-answers).Code)
				require.Equal(u, time.Duration(c.seconds)*time.Second, time.Since(start))
				requireFiles(u.T, store.TemporaryDirectory, 0)
				u.requireFinished()
			})
		})
	}
}

func requireFiles(t *testing.T, dir string, want int) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	require.NoError(t, err)
	require.Len(t, files, want)
}

func TestS3UploadIsDiscardedAfterAStrayWrite(t *testing.T) {
	t.Run("by the request that has lost its lock", func(t *testing.T) {
		log := adaptertest.DefaultTranscript(t)
		withS3Upload(t, func(u *s3Upload) {
			stale := u.instance(fine.at("write", 1, unstoppable(5*time.Second))).inBackground(u.patch(0, 2))
			time.Sleep(time.Second)
			u.loseLock()
			u.send(u.healthy, u.patch(0, 8))
			u.requireDiscarded(<-stale)
		})
		require.Contains(t, log.String(), "tusdlock: discarded an upload")
	})
	t.Run("without a lock if Redis is down", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			stale := u.instance(fine.at("write", 1, unstoppable(5*time.Second))).inBackground(u.patch(0, 2))
			time.Sleep(time.Second)
			u.loseLock()
			u.send(u.healthy, u.patch(0, 8))
			u.locks.CutOff(u.locks.LockManager)
			u.requireDiscarded(<-stale)
		})
	})
	for name, c := range map[string]struct {
		to      int
		network network
	}{
		"by its successor":             {8, fine},
		"if the sum is the whole size": {158, fine},
		"if a removal fails":           {8, fine.at("remove", 1, refused)},
	} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				var stray call
				u.instance(fine.at("write", 1, func(c call) error { stray = c; return errS3 })).serve(u.patch(0, 2))
				lastWrite := int32(c.to/50 + 1)
				store := newS3Store(u, u.bucket, c.network.at("write", lastWrite, func(c call) error { return errors.Join(c.apply(), stray.apply()) }))
				noDelete := func(c *handler.StoreComposer) { c.UseCore(store) }
				u.requireDiscarded(u.instanceOn(u.locks.LockManager, noDelete).serve(u.patch(0, c.to)))
			})
		})
	}
}

// landsLate hangs until it is given up, and arrives d after that.
func landsLate(d time.Duration) network {
	return func(c call) error {
		<-c.ctx.Done()
		time.AfterFunc(d, func() { _ = c.apply() })
		return c.ctx.Err()
	}
}

// The client resumes with a KiB and pauses, so no later request would be under way when the write arrives.
func TestS3WriteThatArrivesAfterItWasGivenUp(t *testing.T) {
	for name, giveUp := range map[string]func(*s3Upload){
		"tusd's grace ends": func(*s3Upload) {},
		"the lock is lost":  func(u *s3Upload) { u.loseLock(); time.Sleep(time.Second) },
	} {
		for _, send := range [][2]int{{0, 2}, {0, 7}, {0, 52}, {3, 54}} {
			t.Run(fmt.Sprint(name, send), func(t *testing.T) {
				withS3Upload(t, func(u *s3Upload) {
					u.send(u.healthy, u.patch(0, send[0]))
					u.instance(fine.at("write", 1, landsLate(7*time.Second))).inBackground(u.patch(send[0], send[1]))
					time.Sleep(time.Second)
					giveUp(u)
					offset := u.offset()
					u.send(u.healthy, patch(u.url, strconv.Itoa(offset), bytes.NewReader(u.file[offset:offset+kib])))
					time.Sleep(time.Minute)
					u.requireResumed()
				})
			})
		}
	}
	t.Run("on top of a successor's bytes", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			u.send(u.healthy, u.patch(0, 3))
			stale := u.instance(fine.at("write", 1, landsLate(2*time.Second))).inBackground(u.patch(3, 54))
			time.Sleep(time.Second)
			u.loseLockUnnoticed()
			u.send(u.healthy, u.patch(0, 1))
			u.requireDiscarded(<-stale)
		})
	})
}

// The client would resume, and be told "complete".
func TestS3LastWriteThatArrivesLateIsFinished(t *testing.T) {
	// The first list belongs to tusd, and the second to the check after the write.
	afterTheCheck := func() network {
		var write call
		return fine.at("write", 1, func(c call) error { write = c; return hanging(c) }).
			at("list", 2, func(c call) error { return errors.Join(c.apply(), write.apply()) })
	}
	late := func() network { return fine.at("write", 1, landsLate(7*time.Second)) }
	redisAway := func(u *s3Upload) { u.locks.CutOff(u.locks.LockManager) }
	for name, c := range map[string]struct {
		network func() network
		lose    func(*s3Upload)
	}{
		"under the new lock":                 {late, (*s3Upload).loseLock},
		"before the new lock":                {afterTheCheck, (*s3Upload).loseLock},
		"while Redis is away":                {late, redisAway},
		"and a lookup fails":                 {func() network { return late().at("list", 3, refused) }, redisAway},
		"without a right to list the bucket": {func() network { return late().each("download", refused) }, redisAway},
	} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				u.send(u.healthy, u.patch(0, 150))
				answers := u.instance(c.network()).inBackground(u.patch(150, 160))
				time.Sleep(time.Second)
				c.lose(u)
				answer := <-answers
				u.requireFinished()
				require.Equal(u, http.StatusNoContent, answer.Code, answer.Body)
			})
		})
	}
}

// After an error tusd would not finish the upload, although the length may have completed it. The test calls the store
// itself, as tusd v2.10.1 has a data race if a request is interrupted before it reads its body.
func TestS3DeclarationOfALengthOutlastsItsLock(t *testing.T) {
	withS3Upload(t, func(u *s3Upload) {
		u.create("Upload-Defer-Length", "1")
		var composer *handler.StoreComposer
		store := newS3Store(u, u.bucket, fine.each("info", delayed(5*time.Second)))
		u.instanceOn(u.locks.LockManager, func(c *handler.StoreComposer) { composer = c; store.UseIn(c) })
		lock, err := composer.Locker.NewLock(path.Base(u.url))
		require.NoError(u, err)
		require.NoError(u, lock.Lock(u.Context(), func() {}))
		upload, err := composer.Core.GetUpload(u.Context(), path.Base(u.url))
		require.NoError(u, err)
		time.AfterFunc(time.Second, u.loseLock)
		require.NoError(u, composer.LengthDeferrer.AsLengthDeclarableUpload(upload).DeclareLength(u.Context(), 0))
		require.ErrorIs(u, lock.Unlock(), redislock.ErrLost)
	})
}

func TestS3WaitForALateWriteSparesASuccessor(t *testing.T) {
	t.Run("that is under way", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			stale := u.instance(fine.at("write", 1, hanging)).inBackground(u.patch(0, 7))
			time.Sleep(time.Second)
			u.loseLockUnnoticed()
			u.send(u.healthy, patch(u.url, "0", pacedBody{bytes.NewReader(u.file[:6*kib]), time.Second}))
			require.Contains(u, (<-stale).Body.String(), "ERR_UPLOAD_INTERRUPTED")
			u.requireResumed()
		})
	})
	for name, away := range map[string]time.Duration{"that finishes the upload slowly": 0, "that finishes it during an outage": 5 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				u.send(u.healthy, u.patch(0, 150))
				stale := u.instance(fine.at("write", 1, hanging)).inBackground(u.patch(150, 160))
				time.Sleep(time.Second)
				u.loseLockUnnoticed()
				if away > 0 {
					time.AfterFunc(15*time.Second, func() { u.locks.CutOff(u.locks.LockManager) })
					time.AfterFunc(15*time.Second+away, func() { u.locks.Reconnect(u.locks.LockManager) })
				}
				composer := handler.NewStoreComposer()
				newS3Store(u, u.bucket, fine.each("write", delayed(5*time.Second)).each("complete", delayed(20*time.Second))).UseIn(composer)
				tusdlock.New(u.locks.Another()).UseIn(composer)
				hook := func(e handler.HookEvent) (handler.HTTPResponse, error) {
					return handler.HTTPResponse{}, e.Context.Err()
				}
				tusd, err := handler.NewHandler(handler.Config{StoreComposer: composer, PreFinishResponseCallback: hook, Logger: quiet})
				require.NoError(u, err)
				u.send(instance{http.StripPrefix("/files/", tusd)}, u.patch(150, 160))
				require.Equal(u, http.StatusServiceUnavailable, (<-stale).Code)
				u.requireFinished()
			})
		})
	}
	t.Run("that comes after a second loss", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			stale := u.instance(fine.at("write", 1, func(call) error { return io.ErrUnexpectedEOF })).inBackground(u.patch(0, 7))
			time.Sleep(4 * time.Second)
			u.loseLockUnnoticed()
			u.send(u.healthy, u.patch(0, 20))
			require.NotContains(u, (<-stale).Body.String(), "ERR_UPLOAD_DISCARDED")
			u.requireResumed()
		})
	})
}

func TestS3CheckSparesAHealthyUpload(t *testing.T) {
	for name, n := range map[string]func() network{
		"a lookup fails": func() network { return fine.at("list", 2, refused) },
		"a part shows late": func() network {
			return fine.at("write", 1, func(c call) error { time.AfterFunc(time.Second, func() { _ = c.apply() }); return nil })
		},
		"the reply to the last write is lost": func() network { return fine.at("write", 4, replyLost) },
		"a completion fails":                  func() network { return fine.at("complete", 1, refused) },
	} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				u.send(u.instance(n()), u.patch(0, 160))
				u.requireFinished()
			})
		})
	}
	t.Run("no lookup works after the last write", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			u.send(u.healthy, u.patch(0, 150))
			u.send(u.instance(fine.each("list", refused).at("list", 1, fine)), u.patch(150, 160))
			u.requireFinished()
		})
	})
	t.Run("no lookup works after another write", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			answer := u.instance(fine.each("list", refused).at("list", 1, fine)).serve(u.patch(0, 160))
			require.Equal(u, http.StatusInternalServerError, answer.Code)
			u.requireResumed()
		})
	})
	t.Run("the lock is lost before anything is sent", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			body := pacedBody{bytes.NewReader(u.file[:kib]), 5 * time.Second}
			stale := u.instance(fine).inBackground(patch(u.url, "0", body))
			time.Sleep(time.Second)
			u.loseLock()
			u.send(u.healthy, u.patch(0, 8))
			require.Contains(u, (<-stale).Body.String(), "ERR_UPLOAD_INTERRUPTED")
			u.requireResumed()
		})
	})
	t.Run("the lock is lost between two pieces", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			body := io.MultiReader(bytes.NewReader(u.file[:50*kib]), pacedBody{bytes.NewReader(u.file[50*kib:]), 5 * time.Second})
			stale := u.instance(fine).inBackground(patch(u.url, "0", body))
			time.Sleep(time.Second)
			u.loseLock()
			u.send(u.healthy, u.patch(50, 58))
			require.Contains(u, (<-stale).Body.String(), "ERR_UPLOAD_INTERRUPTED")
			u.requireResumed()
		})
	})
}

// s3store chooses at random whether it tries to send a piece after its context has ended, or drops it silently.
func TestS3WriteAfterItsContextHasEndedFailsAndSparesTheUpload(t *testing.T) {
	withS3Upload(t, func(u *s3Upload) {
		var composer *handler.StoreComposer
		u.instanceOn(u.locks.LockManager, func(c *handler.StoreComposer) { composer = c; newS3Store(u, u.bucket, fine).UseIn(c) })
		ended, cancel := context.WithCancel(u.Context())
		cancel()
		for range 20 {
			upload, err := composer.Core.GetUpload(u.Context(), path.Base(u.url))
			require.NoError(u, err)
			_, err = upload.GetInfo(u.Context())
			require.NoError(u, err)
			_, err = upload.WriteChunk(ended, 0, bytes.NewReader(u.file[:kib]))
			require.Error(u, err)
		}
		u.requireResumed()
	})
}

func TestS3CheckNeverRemovesAFinishedUpload(t *testing.T) {
	// The successor's last write is under way when the stray write is found, and arrives before a removal would.
	for name, after := range map[string]time.Duration{"the loss is known": 5 * time.Second, "the loss is not known yet": 100 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				stale := u.instance(fine.at("write", 1, unstoppable(after)).each("remove", delayed(30*time.Second))).inBackground(u.patch(0, 2))
				time.Sleep(time.Millisecond)
				u.loseLock()
				u.send(u.healthy, u.patch(0, 150))
				successor := u.instanceOn(u.locks.Another(), newS3Store(u, u.bucket, fine.each("write", delayed(after+5*time.Second))).UseIn)
				successor.serve(u.patch(150, 160))
				require.Contains(u, (<-stale).Body.String(), "ERR_UPLOAD_INTERRUPTED")
				u.requireFinished()
			})
		})
	}
	t.Run("without a lock, while its completion is under way", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			stale := u.instance(fine.at("write", 1, hanging).at("list", 2, delayed(5*time.Second))).inBackground(u.patch(0, 2))
			time.Sleep(time.Second)
			u.locks.CutOff(u.locks.LockManager)
			successor := u.instanceOn(u.locks.Another(), newS3Store(u, u.bucket, fine.each("complete", delayed(time.Minute))).UseIn)
			u.send(successor, u.patch(0, 160))
			require.Contains(u, (<-stale).Body.String(), "ERR_UPLOAD_INTERRUPTED")
			u.requireFinished()
		})
	})
}

// Once all bytes are stored, tusd tells clients that the upload is complete, and lets no later request finish it.
func TestS3UploadWithAllItsBytesIsFinishedOrDiscarded(t *testing.T) {
	arrivesUnheard := func(c call) error { return errors.Join(c.apply(), hanging(c)) }
	t.Run("the last write arrives although the lock is lost", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			answers := u.instance(fine.at("write", 4, arrivesUnheard)).inBackground(u.patch(0, 160))
			time.Sleep(time.Second)
			u.loseLock()
			<-answers
			u.requireFinished()
		})
	})
	t.Run("the completion outlasts tusd's grace", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			u.instance(fine.each("complete", delayed(15*time.Second))).inBackground(u.patch(0, 160))
			time.Sleep(time.Second)
			u.requireResumed()
		})
	})
	t.Run("S3 refuses the completion", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			invalid := func(call) error { return statusError(http.StatusBadRequest) }
			u.requireDiscarded(u.instance(fine.each("complete", refused).at("complete", 1, invalid)).serve(u.patch(0, 160)))
		})
	})
	t.Run("a stray write replaces a last part whose reply was lost", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			u.send(u.healthy, u.patch(0, 150))
			var stray call
			u.instance(fine.at("write", 1, func(c call) error { stray = c; return errS3 })).serve(u.patch(150, 156))
			afterTheCheck := func(c call) error { return errors.Join(stray.apply(), c.apply()) }
			u.requireDiscarded(u.instance(fine.at("write", 1, replyLost).at("list", 3, afterTheCheck)).serve(u.patch(150, 160)))
		})
	})
	t.Run("the successor finishes it during the wait for a late write", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			u.send(u.healthy, u.patch(0, 150))
			stale := u.instance(fine.at("write", 1, hanging)).inBackground(u.patch(150, 160))
			time.Sleep(time.Second)
			u.locks.CutOff(u.locks.LockManager)
			time.Sleep(12 * time.Second)
			u.send(u.healthy, u.patch(150, 160))
			require.Equal(u, http.StatusServiceUnavailable, (<-stale).Code, "after a success, tusd's hooks would run twice")
			u.requireFinished()
		})
	})
	t.Run("the successor finishes it, and nobody else", func(t *testing.T) {
		withS3Upload(t, func(u *s3Upload) {
			u.send(u.healthy, u.patch(0, 150))
			again := func(c call) error { u.Error("finished twice, so tusd's hooks run twice"); return direct(c) }
			stale := u.instance(fine.at("write", 1, hanging).at("list", 2, delayed(time.Second)).each("complete", again)).inBackground(u.patch(150, 160))
			time.Sleep(time.Second)
			u.loseLock()
			successor := u.instanceOn(u.locks.Another(), newS3Store(u, u.bucket, fine.each("complete", delayed(8*time.Second))).UseIn)
			successor.serve(u.patch(150, 160))
			<-stale
			u.requireFinished()
		})
	})
}

// A statusError imitates the AWS SDK's error for a response.
type statusError int

func (e statusError) Error() string       { return http.StatusText(int(e)) }
func (e statusError) HTTPStatusCode() int { return int(e) }

func TestS3CompletionWhoseOutcomeIsUnknownIsLeftToArrive(t *testing.T) {
	for name, reply := range map[string]network{
		"the context ends":       hanging,
		"the client times out":   func(call) error { return context.DeadlineExceeded },
		"the connection breaks":  func(call) error { return &net.OpError{Op: "read", Err: errors.New("reset")} },
		"the reply is cut short": func(call) error { return io.ErrUnexpectedEOF },
		"a gateway times out":    func(call) error { return statusError(http.StatusGatewayTimeout) },
	} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				var slow call
				first := func(c call) error { slow = c; return reply(c) }
				answers := u.instance(fine.each("complete", refused).at("complete", 1, first)).inBackground(u.patch(0, 160))
				time.Sleep(time.Second)
				u.healthy.serve(request("HEAD", u.url, nil))
				answer := <-answers
				require.Equal(u, http.StatusInternalServerError, answer.Code)
				require.NotContains(u, answer.Body.String(), "ERR_UPLOAD_DISCARDED")
				require.NoError(u, slow.apply())
				u.requireFinished()
			})
		})
	}
}

// The last request declares the length, and has no bytes. s3store then turns the tail into the last part.
func TestS3UploadResumesAfterItsTailIsLostInAnEmptyRequest(t *testing.T) {
	withS3Upload(t, func(u *s3Upload) {
		u.file = u.file[:102*kib]
		u.create("Upload-Defer-Length", "1")
		u.send(u.healthy, u.patch(0, 102))
		last := u.patch(102, 102)
		last.Header.Set("Upload-Length", strconv.Itoa(len(u.file)))
		require.Equal(u, http.StatusInternalServerError, u.instance(fine.at("write", 1, refused)).serve(last).Code)
		u.requireResumed()
	})
}

func TestS3EmptyRequestThatCompletesTheUploadLosesItsLock(t *testing.T) {
	for name, c := range map[string]struct {
		kind   string
		nth    int32
		status int
	}{
		"while it fetches the tail": {"other", 3, http.StatusNoContent}, // after the info, and the tail's size
		"while it writes the tail":  {"write", 1, http.StatusServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			withS3Upload(t, func(u *s3Upload) {
				u.file = u.file[:102*kib]
				u.create("Upload-Defer-Length", "1")
				u.send(u.healthy, u.patch(0, 102))
				last := u.patch(102, 102)
				last.Header.Set("Upload-Length", strconv.Itoa(len(u.file)))
				answers := u.instance(fine.at(c.kind, c.nth, hanging)).inBackground(last)
				time.Sleep(time.Second)
				u.loseLock()
				require.Equal(u, c.status, (<-answers).Code)
				u.requireResumed()
			})
		})
	}
}

// The client resumes after the loss, and must not find the upload.
func TestS3StoppedUploadIsRemovedDespiteALoss(t *testing.T) {
	withS3Upload(t, func(u *s3Upload) {
		composer := handler.NewStoreComposer()
		newS3Store(u, u.bucket, fine.at("write", 1, hanging)).UseIn(composer)
		tusdlock.New(u.locks.LockManager).UseIn(composer)
		tusd, err := handler.NewHandler(handler.Config{StoreComposer: composer, NotifyUploadProgress: true, Logger: quiet})
		require.NoError(u, err)
		body, client := io.Pipe()
		answers := instance{http.StripPrefix("/files/", tusd)}.inBackground(patch(u.url, "0", body))
		_, _ = client.Write(u.file[:kib])
		(<-tusd.UploadProgress).Upload.StopUpload(handler.HTTPResponse{})
		time.Sleep(time.Second)
		u.loseLock()
		<-answers
		require.Equal(u, http.StatusNotFound, u.healthy.serve(request("HEAD", u.url, nil)).Code)
	})
}

// A connection imitates that of HTTP/1, whose reads fail while the deadline is in the past.
type connection struct {
	*httptest.ResponseRecorder
	body                    io.Reader
	deadline, writeDeadline atomic.Pointer[time.Time]
}

func (c *connection) SetReadDeadline(t time.Time) error { c.deadline.Store(&t); return nil }

func (c *connection) SetWriteDeadline(t time.Time) error { c.writeDeadline.Store(&t); return nil }

func (c *connection) Read(p []byte) (int, error) {
	if deadline := c.deadline.Load(); deadline != nil && time.Now().After(*deadline) {
		return 0, os.ErrDeadlineExceeded
	}
	return c.body.Read(p)
}

func TestS3PartMayTakeLongerThanTheNetworkTimeout(t *testing.T) {
	withS3Upload(t, func(u *s3Upload) {
		conn := &connection{ResponseRecorder: httptest.NewRecorder(), body: bytes.NewReader(u.file)}
		ctx, cancel := context.WithCancel(u.Context())
		defer cancel()
		u.instance(fine.each("write", delayed(65*time.Second))).ServeHTTP(conn, patch(u.url, "0", conn).WithContext(ctx))
		require.NotNil(u, conn.deadline.Load())
		require.Positive(u, time.Until(*conn.writeDeadline.Load()), "the response can still be sent")
		require.Equal(u, http.StatusNoContent, conn.Code, conn.Body)
		u.requireFinished()
	})
}

func TestS3UnsafePartSizesAreLogged(t *testing.T) {
	for preferred, unsafe := range map[int64]bool{5: false, 8: true, 10: false, 50: false} {
		t.Run(strconv.FormatInt(preferred, 10), func(t *testing.T) {
			log := adaptertest.DefaultTranscript(t)
			store, composer := newS3Store(t, newBucket(), fine), handler.NewStoreComposer()
			store.PreferredPartSize = preferred * kib
			store.UseIn(composer)
			tusdlock.New(redislocktest.New(t).LockManager).UseIn(composer)
			require.Equal(t, unsafe, strings.Contains(log.String(), "PreferredPartSize"), log.String())
		})
	}
}
