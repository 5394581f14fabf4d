package tusdlock_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// requireResumed resumes an upload whose first half has been sent.
func (i instance) requireResumed(t *testing.T, dir, url, id string) {
	t.Helper()
	head := i.serve(request("HEAD", url, nil))
	require.Equal(t, "5", head.Header().Get("Upload-Offset"), head.Code)
	require.Equal(t, http.StatusNoContent, i.serve(patch(url, "5", strings.NewReader("world"))).Code)
	requireContent(t, dir, id, "helloworld")
}

func TestNothingIsWrittenWhileRedisIsDown(t *testing.T) {
	for name, outage := range map[string]func(*redislocktest.Manager){
		"down":  (*redislocktest.Manager).Down,
		"hangs": func(m *redislocktest.Manager) { m.Slow(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, dir := redislocktest.New(t), t.TempDir()
				outage(locks)
				tusd := newInstance(t, locks.LockManager, dir)
				url, id := tusd.create(t)
				require.Equal(t, http.StatusInternalServerError, tusd.serve(patch(url, "0", strings.NewReader("hello"))).Code)
				requireContent(t, dir, id, "")
				locks.Up()
				locks.Slow(0)
				require.Equal(t, http.StatusNoContent, tusd.serve(patch(url, "0", strings.NewReader("hello"))).Code)
			})
		})
	}
}

func TestUploadIsInterruptedByALongOutageAndResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		tusd := newInstance(t, locks.LockManager, dir)
		url, id := tusd.create(t)
		_, stalled := tusd.begin(url)
		locks.Down()
		begin := time.Now()
		require.Contains(t, (<-stalled).Body.String(), "ERR_UPLOAD_INTERRUPTED")
		require.LessOrEqual(t, time.Since(begin), 10*time.Second)
		locks.Up()
		newInstance(t, locks.Another(), dir).requireResumed(t, dir, url, id)
	})
}

func TestUploadIsTakenOverFromAnInstanceThatShutsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks, dir := redislocktest.New(t), t.TempDir()
		tusd := newInstance(t, locks.LockManager, dir)
		url, id := tusd.create(t)
		_, stalled := tusd.begin(url)
		ended := make(chan error, 1)
		go func() { ended <- locks.Shutdown(t.Context()) }()
		time.Sleep(time.Minute)
		newInstance(t, locks.Another(), dir).requireResumed(t, dir, url, id)
		require.Contains(t, (<-stalled).Body.String(), "ERR_UPLOAD_INTERRUPTED")
		require.NoError(t, <-ended)
	})
}

func TestWrongPasswordIsReported(t *testing.T) {
	t.Parallel()
	client, accept := adaptertest.WrongPassword(t)
	tusd := newInstance(t, adaptertest.Manager(t, client), t.TempDir())
	url, _ := tusd.create(t)
	answer := tusd.serve(patch(url, "0", strings.NewReader("hello")))
	require.Equal(t, http.StatusInternalServerError, answer.Code)
	require.Contains(t, answer.Body.String(), "WRONGPASS")
	accept()
	require.Equal(t, http.StatusNoContent, tusd.serve(patch(url, "0", strings.NewReader("hello"))).Code)
}

func TestUploadIsTakenOverAfterARestartOfRedis(t *testing.T) {
	t.Parallel()
	server, dir := adaptertest.Durable(t), t.TempDir()
	tusd := newInstance(t, adaptertest.Manager(t, server.Client(nil)), dir)
	url, id := tusd.create(t)
	_, stalled := tusd.begin(url)
	server.Kill()
	server.Run()
	newInstance(t, adaptertest.Manager(t, server.Client(nil)), dir).requireResumed(t, dir, url, id)
	require.Contains(t, (<-stalled).Body.String(), "ERR_UPLOAD_INTERRUPTED")
}

func TestUploadIsTakenOverOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		dir := t.TempDir()
		tusd := newInstance(t, another(), dir)
		url, id := tusd.create(t)
		_, stalled := tusd.begin(url)
		newInstance(t, another(), dir).requireResumed(t, dir, url, id)
		require.Contains(t, (<-stalled).Body.String(), "ERR_UPLOAD_INTERRUPTED")
	})
}

func TestSilentRedisDoesNotHoldBackAFinishedResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		tusd := newInstance(t, locks.LockManager, t.TempDir())
		url, _ := tusd.create(t)
		client, answers := tusd.begin(url)
		locks.Slow(time.Hour)
		begin := time.Now()
		require.NoError(t, client.Close())
		require.Equal(t, http.StatusNoContent, (<-answers).Code)
		require.LessOrEqual(t, time.Since(begin), time.Second)
	})
}
