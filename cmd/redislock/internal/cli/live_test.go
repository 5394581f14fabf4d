//go:build unix

package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/ui/survey"
	"github.com/stretchr/testify/require"
)

func TestTryDoesNotWait(t *testing.T) {
	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	lock, err := m.Acquire(t.Context(), "key", time.Minute)
	require.NoError(t, err)
	require.Empty(t, s.Output(t, exit.NotAcquired, "try", "key", "--", "echo", "ran"))
	require.NoError(t, lock.Unlock())
	require.Equal(t, "ran\n", s.Output(t, 0, "try", "key", "--", "echo", "ran"))
	s.Output(t, exit.Usage, "try", "key")
}

func TestTopShowsTheLongestQueueFirst(t *testing.T) {
	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	require.NoError(t, err)
	defer m.Close()
	for _, key := range []string{"order:1", "order:2", "order:3"} {
		_, err = m.Acquire(t.Context(), key, time.Hour)
		require.NoError(t, err)
	}
	defer m.Lock(t.Context(), "order:2", time.Hour).Unlock()

	top := s.Start(t, "--json", "top", "--every", "100ms", "--rows", "2", "order:*")
	var r reading
	for r.Waiting == 0 { // the waiter joins the line in its own time
		r = reading{}
		require.NoError(t, json.Unmarshal([]byte(top.Line()), &r))
	}
	require.Equal(t, 3, r.Locks)
	require.Equal(t, 1, r.Contended)
	require.Len(t, r.Top, 2)
	require.Equal(t, "order:2", r.Top[0].Key)
	require.Equal(t, "billing", r.Top[0].Holders[0].Owner)
	top.Signal(syscall.SIGINT)
	require.Equal(t, exit.Signal+int(syscall.SIGINT), top.Code())

	term := clitest.OpenTerminal(t, s, "trap : INT; stty rows 6 cols 60; $REDISLOCK top; echo code $?")
	term.Says("taken: 3  contended: 1  waiters: 1")
	term.Says("order:2")
	term.Types("\x03") // Ctrl-C
	term.Says("code 130")

	term = clitest.OpenTerminal(t, s, `before=$(stty -g); $REDISLOCK top; echo "code $?"; [ "$before" = "$(stty -g)" ] && echo restored`)
	term.Says("HELD FOR")
	term.Types("q")
	term.Says("code 0")
	term.Says("restored")

	for _, args := range [][]string{{"--every", "1ms"}, {"--sort", "size"}, {"--rows", "0"}} {
		s.Output(t, exit.Usage, append([]string{"top"}, args...)...)
	}
}

func TestServeIsLocalOnlyByDefault(t *testing.T) {
	listen, _, err := net.SplitHostPort((&app{}).serveCommand().Flag("listen").DefValue)
	require.NoError(t, err)
	require.True(t, net.ParseIP(listen).IsLoopback(), "unless told otherwise")

	s, _, client := clitest.Serve(t)
	m, err := redislock.NewLockManager(client)
	require.NoError(t, err)
	defer m.Close()
	for _, key := range []string{"order:42", "other"} {
		_, err = m.Acquire(t.Context(), key, time.Hour)
		require.NoError(t, err)
	}

	page := s.Start(t, "serve", "--listen", "127.0.0.1:0", "--title", "orders", "order:*")
	url := page.Line()
	get := func(name, host string) *http.Response {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+name, nil)
		require.NoError(t, err)
		if host != "" {
			r.Host = host
		}
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		t.Cleanup(func() { answer.Body.Close() })
		return answer
	}
	text, err := io.ReadAll(get("", "").Body)
	require.NoError(t, err)
	require.Contains(t, string(text), "<h1>orders</h1>")
	var locks []survey.State
	require.NoError(t, json.NewDecoder(get("locks.json", "localhost:8092").Body).Decode(&locks))
	require.Len(t, locks, 1)
	require.Equal(t, "order:42", locks[0].Key)
	require.Equal(t, http.StatusOK, get("locks.json", "LOCALHOST").StatusCode)
	for _, host := range []string{"evil.example", "localhost.evil.example", "127.0.0.1.evil.example:80"} {
		require.Equal(t, http.StatusForbidden, get("locks.json", host).StatusCode, "the name of another site leads here: %s", host)
	}

	events := get("events", "") // which has no end
	require.Equal(t, http.StatusOK, events.StatusCode)
	page.Signal(syscall.SIGTERM)
	require.Equal(t, exit.Signal+int(syscall.SIGTERM), page.Code())
	for _, address := range []string{"nowhere", "", " ", ":"} {
		s.Output(t, exit.Usage, "serve", "--listen", address)
	}
	require.Contains(t, s.Start(t, "serve", "--listen", "0").Line(), "http://127.0.0.1:", "a port alone")
}

func TestServeRequiresTheTokenToBreakLocks(t *testing.T) {
	redis := redistest.Start(t)
	s := clitest.Site("redis://" + redis.Addr)
	s.Output(t, exit.Usage, "serve", "--break")
	m, err := redislock.NewLockManager(redis.Client(nil))
	require.NoError(t, err)
	defer m.Close()
	lock, err := m.Acquire(t.Context(), "order:42", time.Hour)
	require.NoError(t, err)
	info, err := m.Inspect(t.Context(), "order:42")
	require.NoError(t, err)

	const token = "0123456789abcdef"
	post := func(url, token string) int {
		order := strings.NewReader(`{"key": "order:42", "reason": "it hangs", "holder": "` + info.Holders[0].ID + `"}`)
		r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"break", order)
		require.NoError(t, err)
		r.Header.Set("Authorization", "Bearer "+token)
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		answer.Body.Close()
		return answer.StatusCode
	}
	t.Setenv(breakToken, "too short")
	s.Output(t, exit.Usage, "serve", "--break")
	t.Setenv(breakToken, token+"\r")
	require.Equal(t, http.StatusForbidden, post(s.Start(t, "serve", "--listen", "127.0.0.1:0").Line(), token), "unless told otherwise")
	url := s.Start(t, "serve", "--break", "--listen", "127.0.0.1:0").Line()
	require.Equal(t, http.StatusUnauthorized, post(url, "another"))
	require.NoError(t, lock.Err())
	require.Equal(t, http.StatusNoContent, post(url, token))
	select {
	case <-lock.Done():
	case <-time.After(clitest.Within):
		t.Fatal("the holder does not hear of it")
	}
	require.ErrorIs(t, lock.Err(), redislock.ErrBroken)
}

func TestTopMarksADeadlockAndItsLowerBounds(t *testing.T) {
	s, _, client := clitest.Serve(t)
	var managers []*redislock.LockManager
	for _, key := range []string{"a", "b"} {
		m, err := redislock.NewLockManager(client, redislock.WithOwner("holder of "+key))
		require.NoError(t, err)
		defer m.Close()
		_, err = m.TryLock(t.Context(), key, time.Hour)
		require.NoError(t, err)
		managers = append(managers, m)
	}
	managers[0].Lock(t.Context(), "b", time.Hour)
	managers[1].Lock(t.Context(), "a", time.Hour)
	top := s.Start(t, "top", "--every", "250ms", "--sort", "key")
	require.Contains(t, top.Line(), "handovers: ≥ 0")
	for limit := time.Now().Add(clitest.Within); top.Line() != "possible deadlock: a b"; {
		require.True(t, time.Now().Before(limit), "it is not marked")
	}
	top.Line()
	require.Regexp(t, `^1 +\d+s +\S+ +a +exclusive, deadlock\? +holder of a`, top.Line(), "the age is exact")
	hasFields(t, s.Start(t, "--json", "top").Line(), "top.possible_deadlock:bool")
}

func TestWatchPrintsOneLineForAChange(t *testing.T) {
	s, _, client := clitest.Serve(t)
	watch := s.Start(t, "watch", "--every", "10ms", "key")
	require.Contains(t, watch.Line(), "key: free")
	m, err := redislock.NewLockManager(client, redislock.WithOwner("billing"))
	require.NoError(t, err)
	defer m.Close()
	for waiting := range 3 {
		m.Lock(t.Context(), "key", time.Hour)
		require.Regexp(t, fmt.Sprintf(`^\S+  key: held, exclusive, by .*, ID \w{12}; %d waiting$`, waiting), watch.Line())
	}
}
