package tusdlock_test

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	tusdlock "github.com/redislock/redislock/adapters/tusd"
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

func TestWrongPasswordIsLoggedAndNotSent(t *testing.T) {
	log := adaptertest.DefaultTranscript(t)
	client, accept := adaptertest.WrongPassword(t)
	tusd := newInstance(t, adaptertest.Manager(t, client), t.TempDir())
	url, _ := tusd.create(t)
	answer := tusd.serve(patch(url, "0", strings.NewReader("hello")))
	require.Equal(t, http.StatusInternalServerError, answer.Code)
	require.Equal(t, "ERR_INTERNAL_SERVER_ERROR: upload cannot be locked\n", answer.Body.String())
	require.Regexp(t, "tusdlock: cannot lock an upload.*WRONGPASS", log.String())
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

// lateReplies delays the replies about an upload's lock by 8 s, for a while. The manager repeats an unanswered request.
type lateReplies struct{ until time.Time }

func (lateReplies) DialHook(next redis.DialHook) redis.DialHook { return next }

func (l lateReplies) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		defer l.hold(cmd)
		return next(ctx, cmd)
	}
}

func (l lateReplies) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		defer l.hold(cmds[0])
		return next(ctx, cmds)
	}
}

func (l lateReplies) hold(cmd redis.Cmder) {
	if cmd.Err() == nil && strings.Contains(cmd.String(), "tusd:") && time.Now().Before(l.until) {
		time.Sleep(8 * time.Second)
	}
}

// In a service, that takes a pause of the process. Here the reply comes within a loss margin.
func TestLockerAsksAgainIfALockIsLostBeforeItIsTold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := redislocktest.New(t).Client()
		client.AddHook(lateReplies{time.Now().Add(8 * time.Second)})
		manager, err := redislock.NewLockManager(client)
		require.NoError(t, err)
		defer manager.Close()
		held, err := tusdlock.Acquire(tusdlock.New(manager), t.Context(), "upload", redislock.WithLossMargin(3*time.Second))
		require.NoError(t, err)
		require.NoError(t, held.Unlock())
		require.EqualValues(t, 2, manager.Stats().Acquired, "the lost lock, and the next")
		time.Sleep(time.Minute) // for the other late replies
	})
}
