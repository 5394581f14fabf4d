package tusdlock_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tus/tusd/v2/pkg/filestore"
	"github.com/tus/tusd/v2/pkg/handler"

	"github.com/redislock/redislock"
	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// A changedStore passes each upload that it finds through a function of the test.
type changedStore struct {
	filestore.FileStore
	change func(handler.Upload) handler.Upload
}

func (s changedStore) GetUpload(ctx context.Context, id string) (handler.Upload, error) {
	u, err := s.FileStore.GetUpload(ctx, id)
	return s.change(u), err
}

func withStore(dir string, change func(handler.Upload) handler.Upload) func(*handler.StoreComposer) {
	return func(composer *handler.StoreComposer) { composer.UseCore(changedStore{filestore.New(dir), change}) }
}

// slowInstance takes a while to look an upload up, and ignores interruptions. That imitates tusd v2.10.1, which forgets
// one that comes before it reads the body, but also has a data race then.
func slowInstance(t *testing.T, locks *redislock.LockManager, dir string, lookup time.Duration) instance {
	composer := handler.NewStoreComposer()
	filestore.New(dir).UseIn(composer)
	withStore(dir, func(u handler.Upload) handler.Upload { time.Sleep(lookup); return u })(composer)
	tusdlock.New(locks).UseIn(composer)
	composer.UseLocker(forgetful{composer.Locker})
	tusd, err := serveWith(composer)
	require.NoError(t, err)
	return instance{tusd}
}

type forgetful struct{ handler.Locker }

func (f forgetful) NewLock(id string) (handler.Lock, error) {
	l, err := f.Locker.NewLock(id)
	return forgetfulLock{l}, err
}

type forgetfulLock struct{ inner handler.Lock }

func (f forgetfulLock) Lock(ctx context.Context, _ func()) error { return f.inner.Lock(ctx, func() {}) }
func (f forgetfulLock) Unlock() error                            { return f.inner.Unlock() }

func (i instance) inBackground(r *http.Request) <-chan *httptest.ResponseRecorder {
	answers := make(chan *httptest.ResponseRecorder, 1)
	go func() { answers <- i.serve(r) }()
	return answers
}

func TestTakeOverFromARequestWhoseStoreIsSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		slow, other := slowInstance(t, locks.LockManager, dir, 3*time.Second), newInstance(t, locks.Another(), dir)
		url, _ := other.create(t)
		silent, client := io.Pipe()
		defer client.Close()
		start, stalled := time.Now(), slow.inBackground(patch(url, "0", silent))
		time.Sleep(200 * time.Millisecond)
		require.Equal(t, http.StatusOK, other.serve(request("HEAD", url, nil)).Code)
		require.Equal(t, 3*time.Second, time.Since(start))
		requireInterrupted(t, http.StatusBadRequest, <-stalled)
	})
}

func TestRequestThatHasLostItsLockChangesNothing(t *testing.T) {
	for name, stale := range map[string]func(url string) *http.Request{
		"write":  func(url string) *http.Request { return patch(url, "0", strings.NewReader("stale")) },
		"delete": func(url string) *http.Request { return request("DELETE", url, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir := redislocktest.New(t), t.TempDir()
				slow, other := slowInstance(t, locks.LockManager, dir, time.Minute), newInstance(t, locks.Another(), dir)
				url, id := other.create(t)
				late := slow.inBackground(stale(url))
				time.Sleep(time.Second)
				locks.Lose("tusd:" + id)
				require.Equal(t, http.StatusNoContent, other.serve(patch(url, "0", strings.NewReader("hello"))).Code)
				requireInterrupted(t, http.StatusServiceUnavailable, <-late)
				requireContent(t, dir, id, "hello")
			})
		})
	}
}

func TestRequestThatHasLostItsLockDeclaresNoLength(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		slow, other := slowInstance(t, locks.LockManager, dir, time.Minute), newInstance(t, locks.Another(), dir)
		url := other.serve(request("POST", "http://tusd/files/", nil, "Upload-Defer-Length", "1")).Header().Get("Location")
		last := patch(url, "0", strings.NewReader("hello"))
		last.Header.Set("Upload-Length", "5")
		late := slow.inBackground(last)
		time.Sleep(time.Second)
		locks.Lose("tusd:" + path.Base(url))
		requireInterrupted(t, http.StatusServiceUnavailable, <-late)
		require.Equal(t, "1", other.serve(request("HEAD", url, nil)).Header().Get("Upload-Defer-Length"))
	})
}

func TestBytesThatArriveAfterTheLossAreNotWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		tusd := slowInstance(t, locks.LockManager, dir, 0)
		url, id := tusd.create(t)
		client, stalled := tusd.begin(url)
		synctest.Wait()
		locks.Lose("tusd:" + id)
		time.Sleep(10 * time.Second)
		next := tusd.inBackground(request("HEAD", url, nil))
		time.Sleep(time.Second)
		require.Empty(t, next, "a request of the same process waits for the one that has lost its lock")

		_, _ = client.Write([]byte("stale"))
		require.NoError(t, client.Close())
		requireInterrupted(t, http.StatusServiceUnavailable, <-stalled)
		require.Equal(t, "5", (<-next).Header().Get("Upload-Offset"))
	})
}

// A slowUpload calls afterWrite when it has stored a chunk, and finish when it is finished.
type slowUpload struct {
	handler.Upload
	afterWrite, finish func()
}

func (u slowUpload) WriteChunk(ctx context.Context, offset int64, src io.Reader) (int64, error) {
	defer u.afterWrite()
	return u.Upload.WriteChunk(ctx, offset, src)
}

func (u slowUpload) FinishUpload(ctx context.Context) error {
	if ctx.Err() == nil {
		u.finish()
	}
	return ctx.Err()
}

// The client takes an upload for complete once all bytes are stored, so nobody else would finish it.
func TestCompleteUploadIsFinishedAfterALoss(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(locks *redislocktest.Manager, tusd instance, url string)
		locked    bool
	}{
		"nothing else happens": {func(*redislocktest.Manager, instance, string) {}, true},
		"the client asks the same instance": {func(_ *redislocktest.Manager, tusd instance, url string) {
			tusd.inBackground(request("HEAD", url, nil))
		}, true},
		"Redis is down":   {func(locks *redislocktest.Manager, _ instance, _ string) { locks.Down() }, false},
		"Redis is silent": {func(locks *redislocktest.Manager, _ instance, _ string) { locks.Slow(time.Hour) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir := redislocktest.New(t), t.TempDir()
				var tusd instance
				var url, id string
				var underALock []bool
				tusd = newInstance(t, locks.LockManager, dir, withStore(dir, func(u handler.Upload) handler.Upload {
					return slowUpload{
						Upload: u,
						afterWrite: func() {
							locks.Lose("tusd:" + id)
							time.Sleep(5 * time.Second)
							c.meanwhile(locks, tusd, url)
							time.Sleep(time.Second)
						},
						finish: func() { underALock = append(underALock, locks.Stats().Held == 1) },
					}
				}))
				url, id = tusd.create(t)
				tusd.serve(patch(url, "0", strings.NewReader("helloworld")))
				require.Equal(t, []bool{c.locked}, underALock)
			})
		})
	}
}

// The other holder may be finishing the upload, and can still reach Redis.
func TestCompleteUploadIsLeftToAHolderWhenRedisFailsDuringTheWait(t *testing.T) {
	for name, away := range map[string]time.Duration{"after one outage": 0, "after a second outage": 3 * time.Second} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir := redislocktest.New(t), t.TempDir()
				own := locks.Another()
				defer time.Sleep(time.Minute) // the outages must not begin or end during the cleanup
				var url, id string
				tusd := newInstance(t, own, dir, withStore(dir, func(u handler.Upload) handler.Upload {
					return slowUpload{
						Upload: u,
						afterWrite: func() {
							locks.Lose("tusd:" + id)
							locks.Hold("tusd:"+id, time.Hour)
							time.Sleep(5 * time.Second)
							if away > 0 {
								locks.CutOff(own)
								time.AfterFunc(away, func() { locks.Reconnect(own) })
							}
							time.AfterFunc(away+2*time.Second, func() { locks.CutOff(own) })
						},
						finish: func() { t.Error("the upload is finished beside its holder") },
					}
				}))
				url, id = tusd.create(t)
				requireInterrupted(t, http.StatusBadRequest, tusd.serve(patch(url, "0", strings.NewReader("helloworld"))))
			})
		})
	}
}

// A client that got an error instead would resume, and be told "complete" even if the hook has refused the upload.
func TestAnswerOfTheHookArrivesIfTheLockIsLostAfterTheBody(t *testing.T) {
	for status, hookErr := range map[int]error{
		http.StatusNoContent:           nil,
		http.StatusUnprocessableEntity: handler.NewError("ERR_REFUSED", "no photo", http.StatusUnprocessableEntity),
	} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir, composer := redislocktest.New(t), t.TempDir(), handler.NewStoreComposer()
				var url, id string
				withStore(dir, func(u handler.Upload) handler.Upload {
					return slowUpload{u, func() { locks.Lose("tusd:" + id); time.Sleep(5 * time.Second) }, func() {}}
				})(composer)
				tusdlock.New(locks.LockManager).UseIn(composer)
				hooks := 0
				h, err := serveWith(composer, func(config *handler.Config) {
					config.PreFinishResponseCallback = func(handler.HookEvent) (handler.HTTPResponse, error) {
						hooks++
						return handler.HTTPResponse{}, hookErr
					}
				})
				require.NoError(t, err)
				url, id = instance{h}.create(t)
				require.Equal(t, status, instance{h}.serve(patch(url, "0", strings.NewReader("helloworld"))).Code)
				require.Equal(t, 1, hooks)
				time.Sleep(time.Minute) // for tusd's goroutines, which outlast their requests
			})
		})
	}
}

// A shortUpload reads 5 bytes, and does not look for the end of the body.
type shortUpload struct{ handler.Upload }

func (u shortUpload) WriteChunk(ctx context.Context, offset int64, src io.Reader) (int64, error) {
	return u.Upload.WriteChunk(ctx, offset, io.LimitReader(src, 5))
}

func TestClientResumesIfTheLockIsLostAfterTheLastReadOfTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		var url, id string
		tusd := newInstance(t, locks.LockManager, dir, withStore(dir, func(u handler.Upload) handler.Upload {
			return slowUpload{shortUpload{u}, func() { locks.Lose("tusd:" + id); time.Sleep(5 * time.Second) }, func() {}}
		}))
		url, id = tusd.create(t)
		_, answers := tusd.begin(url)
		requireInterrupted(t, http.StatusServiceUnavailable, <-answers)
		newInstance(t, locks.Another(), dir).requireResumed(t, dir, url, id)
	})
}

// A remoteUpload stores a chunk, and gets no answer until its context ends.
type remoteUpload struct{ handler.Upload }

func (u remoteUpload) WriteChunk(ctx context.Context, offset int64, src io.Reader) (int64, error) {
	_, _ = u.Upload.WriteChunk(ctx, offset, src)
	<-ctx.Done()
	return 0, ctx.Err()
}

// It would be told "complete", although nobody has finished the upload.
func TestClientDoesNotResumeIfAnotherStoreMayHaveTheLastByte(t *testing.T) {
	for chunk, status := range map[string]int{"hello": http.StatusServiceUnavailable, "helloworld": http.StatusBadRequest} {
		t.Run(chunk, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir := redislocktest.New(t), t.TempDir()
				tusd := newInstance(t, locks.LockManager, dir, withStore(dir, func(u handler.Upload) handler.Upload { return remoteUpload{u} }))
				url, id := tusd.create(t)
				answers := tusd.inBackground(patch(url, "0", strings.NewReader(chunk)))
				time.Sleep(time.Second)
				locks.Lose("tusd:" + id)
				requireInterrupted(t, status, <-answers)
				time.Sleep(time.Minute) // for tusd's goroutines, which outlast their requests
			})
		})
	}
}

// tusd runs the hooks and drops their answer. The client would be told "complete" after a refusal, or would create the upload again.
func TestClientDoesNotResumeIfTheLockIsLostBetweenTheLastByteAndTheEndOfTheBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		tusd := newInstance(t, locks.LockManager, dir)
		url, id := tusd.create(t)
		client, answers := tusd.begin(url)
		_, _ = client.Write([]byte("world"))
		time.Sleep(time.Second)
		locks.Lose("tusd:" + id)
		requireInterrupted(t, http.StatusBadRequest, <-answers)
		requireContent(t, dir, id, "helloworld")
		time.Sleep(time.Minute) // for tusd's goroutines, which outlast their requests
	})
}

func TestExtensionsOfTheStoreWorkInAnyOrderOfRegistration(t *testing.T) {
	for name, compose := range map[string]func(*handler.StoreComposer, filestore.FileStore, *tusdlock.Locker){
		"locker last":  func(c *handler.StoreComposer, s filestore.FileStore, l *tusdlock.Locker) { s.UseIn(c); l.UseIn(c) },
		"locker first": func(c *handler.StoreComposer, s filestore.FileStore, l *tusdlock.Locker) { l.UseIn(c); s.UseIn(c) },
		"in between": func(c *handler.StoreComposer, s filestore.FileStore, l *tusdlock.Locker) {
			s.UseIn(c)
			l.UseIn(c)
			c.UseTerminater(s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			log := adaptertest.DefaultTranscript(t)
			composer, locker := handler.NewStoreComposer(), tusdlock.New(redislocktest.New(t).LockManager)
			compose(composer, filestore.New(t.TempDir()), locker)
			h, err := serveWith(composer)
			require.NoError(t, err)
			tusd := instance{h}
			expect := func(status int, r *http.Request) *httptest.ResponseRecorder {
				t.Helper()
				answer := tusd.serve(r)
				require.Equal(t, status, answer.Code, answer.Body)
				return answer
			}
			create := func(body io.Reader, headers ...string) string {
				return expect(http.StatusCreated, request("POST", "http://tusd/files/", body, headers...)).Header().Get("Location")
			}

			first := create(strings.NewReader("hello"),
				"Upload-Concat", "partial", "Upload-Length", "5", "Content-Type", "application/offset+octet-stream")
			second := create(nil, "Upload-Concat", "partial", "Upload-Defer-Length", "1")
			last := patch(second, "0", strings.NewReader("world"))
			last.Header.Set("Upload-Length", "5")
			expect(http.StatusNoContent, last)
			whole := create(nil, "Upload-Concat", "final;"+first+" "+second)
			require.Equal(t, "world", expect(http.StatusPartialContent, request("GET", whole, nil, "Range", "bytes=5-")).Body.String())
			expect(http.StatusNoContent, request("DELETE", whole, nil))
			expect(http.StatusNotFound, request("HEAD", whole, nil))

			if name == "locker last" {
				require.NotContains(t, log.String(), "writes are not checked")
			} else {
				log.Await(t, "writes are not checked")
			}
			for _, url := range []string{first, second, whole} {
				require.False(t, locker.Remembers(url[strings.LastIndex(url, "/")+1:]))
			}
		})
	}
}

func TestStalledLogHoldsUpNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked := adaptertest.StallDefaultLog(t, "tusdlock:")
		requireAnswerDespiteAWarning(t)
		require.EqualValues(t, 1, blocked.Load())
	})
}

func TestPanicOfTheLoggerDoesNotEndTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		panics := adaptertest.PanicInDefaultLog(t, "tusdlock:")
		requireAnswerDespiteAWarning(t)
		require.EqualValues(t, 1, panics.Load())
	})
}

func requireAnswerDespiteAWarning(t *testing.T) {
	t.Helper()
	composer, store := handler.NewStoreComposer(), filestore.New(t.TempDir())
	store.UseIn(composer)
	tusdlock.New(redislocktest.New(t).LockManager).UseIn(composer)
	composer.UseTerminater(store) // too late, so the first request warns
	h, err := serveWith(composer)
	require.NoError(t, err)
	answers := instance{h}.inBackground(request("POST", "http://tusd/files/", nil, "Upload-Length", "10"))
	time.Sleep(time.Minute)
	require.Len(t, answers, 1)
}

// A renamingStore extends the ID that a hook has chosen, as the store for S3 does.
type renamingStore struct{ filestore.FileStore }

func (s renamingStore) NewUpload(ctx context.Context, info handler.FileInfo) (handler.Upload, error) {
	info.ID += "+part"
	return s.FileStore.NewUpload(ctx, info)
}

func TestWritesAreCheckedIfTheStoreChangesAChosenID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir, composer := redislocktest.New(t), t.TempDir(), handler.NewStoreComposer()
		composer.UseCore(renamingStore{filestore.New(dir)})
		tusdlock.New(locks.LockManager).UseIn(composer)
		upload, err := composer.Core.NewUpload(t.Context(), handler.FileInfo{ID: "chosen", Size: 10})
		require.NoError(t, err)
		info, err := upload.GetInfo(t.Context())
		require.NoError(t, err)
		lock, err := composer.Locker.NewLock(info.ID)
		require.NoError(t, err)
		require.NoError(t, lock.Lock(t.Context(), func() {}))
		defer lock.Unlock()

		locks.Lose("tusd:" + info.ID)
		time.Sleep(10 * time.Second)
		_, err = upload.WriteChunk(t.Context(), 0, strings.NewReader("stale"))
		require.ErrorContains(t, err, "ERR_UPLOAD_INTERRUPTED")
		requireContent(t, dir, info.ID, "")
	})
}

// A slowRemoval takes a second to remove an upload, unless its context ends.
type slowRemoval struct{ handler.Upload }

func (slowRemoval) AsTerminatableUpload(u handler.Upload) handler.TerminatableUpload {
	return slowRemoval{u}
}

func (slowRemoval) Terminate(ctx context.Context) error {
	time.Sleep(time.Second)
	return ctx.Err()
}

// tusd announces a complete upload before its last request has released the lock.
func TestApplicationCanRemoveAnUploadWhileARequestEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var composer *handler.StoreComposer
		tusd := newInstance(t, redislocktest.New(t).LockManager, t.TempDir(), func(c *handler.StoreComposer) {
			composer = c
			c.UseTerminater(slowRemoval{})
		})
		url, id := tusd.create(t)
		client, answer := tusd.begin(url)
		time.AfterFunc(time.Millisecond, func() { _ = client.Close() })
		upload, err := composer.Core.GetUpload(t.Context(), id)
		require.NoError(t, err)
		require.NoError(t, composer.Terminater.AsTerminatableUpload(upload).Terminate(t.Context()))
		require.Equal(t, http.StatusNoContent, (<-answer).Code)
	})
}

// The bytes of the first request arrive after those of its successor, and before it learns of the loss.
func TestLateWriteToFilestoreOnlyRepeatsBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		tusd, other := newInstance(t, locks.LockManager, dir), newInstance(t, locks.Another(), dir)
		url, id := tusd.create(t)
		client, stale := tusd.begin(url)
		synctest.Wait()
		locks.Client().Del(t.Context(), "tusd:"+id)
		require.Equal(t, http.StatusNoContent, other.serve(patch(url, "5", strings.NewReader("wor"))).Code)
		_, _ = client.Write([]byte("wo"))
		require.NoError(t, client.Close())
		require.Equal(t, "7", (<-stale).Header().Get("Upload-Offset"), "it has written")
		requireContent(t, dir, id, "hellowor")
	})
}

// No later request would run the hooks, and a viewer may keep the lock for as long as it likes.
func TestCompleteUploadInFilestoreIsFinishedBesideAnotherHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		var composer *handler.StoreComposer
		_, id := newInstance(t, locks.LockManager, dir, func(c *handler.StoreComposer) { composer = c }).create(t)
		lock, err := composer.Locker.NewLock(id)
		require.NoError(t, err)
		require.NoError(t, lock.Lock(t.Context(), func() {}))
		defer lock.Unlock()
		upload, err := composer.Core.GetUpload(t.Context(), id)
		require.NoError(t, err)
		_, err = upload.WriteChunk(t.Context(), 0, strings.NewReader("helloworld"))
		require.NoError(t, err)
		info, err := upload.GetInfo(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 10, info.Offset)

		locks.Lose("tusd:" + id)
		locks.Hold("tusd:"+id, time.Hour)
		time.Sleep(10 * time.Second)
		require.NoError(t, upload.FinishUpload(t.Context()))
	})
}
