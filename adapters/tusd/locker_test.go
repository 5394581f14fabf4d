package tusdlock_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tus/tusd/v2/pkg/filestore"
	"github.com/tus/tusd/v2/pkg/handler"
	"golang.org/x/exp/slog"

	"github.com/redislock/redislock"
	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/redislocktest"
)

// An instance is one tusd of several that have their uploads in one folder.
type instance struct{ http.Handler }

func newInstance(t *testing.T, locks *redislock.LockManager, dir string, more ...func(*handler.StoreComposer)) instance {
	t.Helper()
	tusd, err := newHandler(tusdlock.New(locks), dir, more...)
	require.NoError(t, err)
	return instance{tusd}
}

func newHandler(locker *tusdlock.Locker, dir string, more ...func(*handler.StoreComposer)) (http.Handler, error) {
	composer := handler.NewStoreComposer()
	filestore.New(dir).UseIn(composer)
	for _, change := range more {
		change(composer)
	}
	locker.UseIn(composer)
	return serveWith(composer)
}

func serveWith(composer *handler.StoreComposer, more ...func(*handler.Config)) (http.Handler, error) {
	config := handler.Config{
		StoreComposer: composer,
		BasePath:      "/files/",
		Logger:        slog.New(slog.NewTextHandler(io.Discard, nil)),
	}
	for _, change := range more {
		change(&config)
	}
	tusd, err := handler.NewHandler(config)
	if err != nil {
		return nil, err
	}
	return http.StripPrefix("/files/", tusd), nil
}

func request(method, url string, body io.Reader, headers ...string) *http.Request {
	r := httptest.NewRequest(method, url, body)
	r.RequestURI = ""
	r.Header.Set("Tus-Resumable", "1.0.0")
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	return r
}

func patch(url, offset string, body io.Reader) *http.Request {
	return request("PATCH", url, body, "Upload-Offset", offset, "Content-Type", "application/offset+octet-stream")
}

// serve answers a request as a server does, which ends its context.
func (i instance) serve(r *http.Request) *httptest.ResponseRecorder {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	answer := httptest.NewRecorder()
	i.ServeHTTP(answer, r.WithContext(ctx))
	return answer
}

// create begins an upload of 10 bytes, and returns its address and ID.
func (i instance) create(t *testing.T) (url, id string) {
	t.Helper()
	answer := i.serve(request("POST", "http://tusd/files/", nil, "Upload-Length", "10"))
	require.Equal(t, http.StatusCreated, answer.Code, answer.Body)
	url = answer.Header().Get("Location")
	return url, url[strings.LastIndex(url, "/")+1:]
}

// begin sends the first 5 bytes of the upload, and then stalls. It returns when these have
// been read, with the channel for the answer.
func (i instance) begin(url string) (*io.PipeWriter, <-chan *httptest.ResponseRecorder) {
	body, client := io.Pipe()
	answers := make(chan *httptest.ResponseRecorder, 1)
	go func() { answers <- i.serve(patch(url, "0", body)) }()
	_, _ = client.Write([]byte("hello"))
	return client, answers
}

func requireContent(t *testing.T, dir, id, want string) {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(dir, id))
	require.NoError(t, err)
	require.Equal(t, want, string(content))
}

func requireInterrupted(t *testing.T, status int, answer *httptest.ResponseRecorder) {
	t.Helper()
	require.Contains(t, answer.Body.String(), "ERR_UPLOAD_INTERRUPTED")
	require.Equal(t, status, answer.Code)
}

func awaitContent(t *testing.T, dir, id, want string) {
	t.Helper()
	require.Eventually(t, func() bool {
		content, _ := os.ReadFile(filepath.Join(dir, id))
		return string(content) == want
	}, time.Minute, 10*time.Millisecond)
}

func TestClientReconnectingToAnotherInstanceTakesOverWithinASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		first := newInstance(t, locks.LockManager, dir)
		second := newInstance(t, locks.Another(), dir)
		url, id := first.create(t)
		_, stalled := first.begin(url)
		time.Sleep(10 * time.Minute) // many leases

		start := time.Now()
		head := second.serve(request("HEAD", url, nil))
		require.Equal(t, http.StatusOK, head.Code)
		require.Equal(t, "5", head.Header().Get("Upload-Offset"))
		require.Equal(t, http.StatusNoContent, second.serve(patch(url, "5", strings.NewReader("world"))).Code)
		require.Less(t, time.Since(start), time.Second)
		requireInterrupted(t, http.StatusBadRequest, <-stalled)
		requireContent(t, dir, id, "helloworld")
	})
}

func TestRequestThatDoesNotWriteIsInterruptedAfterAShortHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker := tusdlock.New(locks.LockManager)
		first, err := locker.NewLock("upload")
		require.NoError(t, err)
		start := time.Now()
		var after time.Duration
		require.NoError(t, first.Lock(t.Context(), func() {
			after = time.Since(start)
			_ = first.Unlock()
		}))
		second, err := locker.NewLock("upload")
		require.NoError(t, err)
		require.NoError(t, second.Lock(t.Context(), func() {}))
		require.Equal(t, 500*time.Millisecond, after)
		require.NoError(t, second.Unlock())
	})
}

func TestRequestIsNotInterruptedByItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locker := tusdlock.New(locks.LockManager)
		time.Sleep(time.Second)
		locks.Slow(50 * time.Millisecond) // so that some get the lock while they still ask for it
		var done sync.WaitGroup
		for i := range 40 {
			id := strconv.Itoa(i)
			locks.Hold("tusd:"+id, time.Second+time.Duration(i)*10*time.Millisecond)
			done.Go(func() {
				lock, _ := locker.NewLock(id)
				if err := lock.Lock(t.Context(), func() { t.Error("interrupted") }); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Minute)
				_ = lock.Unlock()
			})
		}
		done.Wait()
	})
}

func TestNobodyElseInterruptsAnUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		tusd := newInstance(t, locks.LockManager, dir)
		held := locks.Hold("tusd:other", time.Hour)
		url, id := tusd.create(t)
		client, answers := tusd.begin(url)
		go tusd.serve(request("HEAD", "http://tusd/files/other", nil))
		time.Sleep(time.Minute)
		require.NoError(t, held.Unlock())
		_, err := client.Write([]byte("world"))
		require.NoError(t, err)
		require.NoError(t, client.Close())
		require.Equal(t, http.StatusNoContent, (<-answers).Code)
		requireContent(t, dir, id, "helloworld")
	})
}

func TestUploadOfACrashedInstanceResumesAfterItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		tusd := newInstance(t, locks.LockManager, t.TempDir())
		url, id := tusd.create(t)
		locks.Hold("tusd:"+id, 10*time.Second)
		start := time.Now()
		require.Equal(t, http.StatusOK, tusd.serve(request("HEAD", url, nil)).Code)
		require.WithinDuration(t, start.Add(10*time.Second), time.Now(), time.Second)
	})
}

func TestRequestStopsWaitingWhenTusdCancelsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		tusd := newInstance(t, locks.LockManager, t.TempDir())
		url, id := tusd.create(t)
		locks.Hold("tusd:"+id, time.Hour)
		start := time.Now()
		answer := tusd.serve(patch(url, "0", strings.NewReader("hello")))
		require.Contains(t, answer.Body.String(), "ERR_LOCK_TIMEOUT")
		require.Equal(t, 20*time.Second, time.Since(start))
	})
}

type broken struct{ filestore.FileStore }

func (broken) GetUpload(context.Context, string) (handler.Upload, error) { panic("no disk") }

func TestPanicReleasesTheUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		first := newInstance(t, locks.LockManager, dir, func(composer *handler.StoreComposer) { composer.UseCore(broken{filestore.New(dir)}) })
		tusd := newInstance(t, locks.Another(), dir)
		url, _ := tusd.create(t)
		require.Panics(t, func() { first.serve(request("HEAD", url, nil)) })
		start := time.Now()
		require.Equal(t, http.StatusOK, tusd.serve(request("HEAD", url, nil)).Code)
		require.Zero(t, time.Since(start))
	})
}

func TestShutdownWaitsForUploadsAndRefusesNewOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		tusd := newInstance(t, locks.LockManager, dir)
		url, id := tusd.create(t)
		client, answers := tusd.begin(url)
		ended := make(chan error, 1)
		go func() { ended <- locks.Shutdown(t.Context()) }()
		time.Sleep(time.Minute)
		require.Equal(t, http.StatusServiceUnavailable, tusd.serve(patch(url, "5", strings.NewReader("world"))).Code)
		require.Empty(t, ended)
		_, err := client.Write([]byte("world"))
		require.NoError(t, err)
		require.NoError(t, client.Close())
		require.Equal(t, http.StatusNoContent, (<-answers).Code)
		require.NoError(t, <-ended)
		requireContent(t, dir, id, "helloworld")
	})
}

// The connection that brings the wishes of others must not be missed for long.
func TestTakeOverWorksAgainAfterAnOutage(t *testing.T) {
	for name, outage := range map[string]func(*redislocktest.Manager){
		"down":   func(locks *redislocktest.Manager) { locks.Down(); time.Sleep(5 * time.Second); locks.Up() },
		"frozen": func(locks *redislocktest.Manager) { locks.Slow(time.Hour); time.Sleep(5 * time.Second); locks.Slow(0) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir := redislocktest.New(t), t.TempDir()
				first := newInstance(t, locks.LockManager, dir)
				second := newInstance(t, locks.Another(), dir)
				outage(locks)
				time.Sleep(15 * time.Second)
				url, _ := first.create(t)
				_, stalled := first.begin(url)
				time.Sleep(time.Minute)
				start := time.Now()
				require.Equal(t, http.StatusOK, second.serve(request("HEAD", url, nil)).Code)
				require.Less(t, time.Since(start), time.Second)
				<-stalled
			})
		})
	}
}
