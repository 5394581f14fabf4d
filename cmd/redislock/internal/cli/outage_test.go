//go:build unix

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/scheduled"
	"github.com/stretchr/testify/require"
)

func TestRunOutlastsARestartOfRedis(t *testing.T) {
	for _, line := range []string{"run", "run --wait 1h", "run --shared", "run --permits 2", "run --poll 50ms", "try -E 0 --min-hold 10m"} {
		t.Run(line, func(t *testing.T) {
			s, server, _ := clitest.Serve(t)
			server.Kill()
			p := s.Script(t, "exec $REDISLOCK -q "+line+" key echo ran 2>&1")
			require.Regexp(t, `waiting up to 30s for Redis: .*refused`, awaitLine(p, "waiting up to"))
			server.Run()
			require.Equal(t, "ran", awaitLine(p, "ran"))
			p.Output(0)
		})
	}
}

// awaitLine skips the records of the library's log.
func awaitLine(p *clitest.Process, text string) string {
	p.T.Helper()
	for {
		if line := p.Line(); strings.Contains(line, text) && !strings.HasPrefix(line, "time=") {
			return line
		}
	}
}

func TestASignalEndsTheWaitForRedis(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"run", "try --min-hold 10m"} {
		p := clitest.Nowhere(t).Script(t, "exec $REDISLOCK "+line+" key echo ran 2>&1")
		awaitLine(p, "waiting up to")
		p.Signal(syscall.SIGTERM)
		require.Contains(t, p.Output(exit.Signal+int(syscall.SIGTERM)), "ended by signal")
	}
}

// The probe has not seen the server, so it is the request that is refused.
func TestAWrongPasswordEndsTheWaitForRedis(t *testing.T) {
	s, server, _ := clitest.Serve(t, "--requirepass", "right")
	server.Kill()
	p := s.Script(t, "REDISCLI_AUTH=wrong exec $REDISLOCK run key echo ran 2>&1")
	awaitLine(p, "waiting up to")
	server.Run()
	require.Contains(t, p.Output(exit.Unreachable), "WRONGPASS")
}

func TestHowLongAnOutageIsOutlasted(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, row := range map[string]struct {
		claim  claim
		silent bool // after the first failure
		want   time.Duration
	}{
		"no limit":          {want: 30 * s},
		"a long wait":       {claim: claim{wait: time.Hour}, want: 30 * s},
		"a short wait":      {claim: claim{wait: 5 * s}, want: 5 * s},
		"a try":             {claim: claim{try: true}},
		"a long hold":       {claim: claim{try: true, minHold: time.Hour}, want: 30 * s},
		"a short hold":      {claim: claim{try: true, minHold: 10 * s}, want: 5 * s},
		"a slow probe":      {claim: claim{try: true, minHold: 10 * s, probed: 3 * s}, want: 2 * s},
		"a try in silence":  {claim: claim{try: true, minHold: 10 * s}, silent: true, want: 5 * s},
		"a wait in silence": {claim: claim{wait: 5 * s}, silent: true, want: 5 * s},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				row.claim.look = backAt(time.Now().Add(time.Hour))
				began := time.Now()
				var warned []time.Duration
				warn := func(error) { warned = append(warned, time.Since(began)) }
				_, err := row.claim.outlast(t.Context(), warn, func(ctx context.Context, c *claim) (*redislock.Lock, error) {
					switch {
					case !row.silent || time.Since(began) == 0:
					case c.try:
						<-ctx.Done()
						return nil, ctx.Err()
					default:
						time.Sleep(c.wait)
					}
					return nil, redislock.ErrUnavailable
				})
				require.Equal(t, redislock.ErrUnavailable, err)
				require.LessOrEqual(t, time.Since(began), row.want)
				require.GreaterOrEqual(t, time.Since(began), row.want-awayPause)
				if row.want == 0 {
					require.Empty(t, warned)
				} else {
					require.Equal(t, []time.Duration{0}, warned)
				}
			})
		})
	}
}

// backAt imitates the look at a Redis that is silent until the given time.
func backAt(back time.Time) func(context.Context) error {
	return func(ctx context.Context) error {
		scheduled.Sleep(ctx, min(time.Until(back), 5*time.Second))
		if time.Now().Before(back) {
			return cmp.Or(ctx.Err(), redislock.ErrUnavailable)
		}
		return nil
	}
}

func TestOnlySilenceEndsALongWait(t *testing.T) {
	t.Parallel()
	const s, never, turn = time.Second, 24 * time.Hour, 10 * time.Minute
	for name, row := range map[string]struct {
		probed, back time.Duration
		failures     []time.Duration // when requests fail by themselves
		named        []time.Duration
		end          time.Duration
	}{
		"frozen":                      {probed: 3 * s, back: never, named: []time.Duration{10 * s}, end: 27 * s},
		"frozen, and a request fails": {back: never, failures: []time.Duration{25 * s}, named: []time.Duration{10 * s}, end: 30 * s},
		"refused, then silent":        {back: never, failures: []time.Duration{2 * s}, named: []time.Duration{2 * s}, end: 30 * s},
		"slow":                        {probed: 3 * s, back: 9 * s, end: turn},
		"back just in time":           {back: 29 * s, named: []time.Duration{10 * s}, end: turn},
		"refused, then back":          {back: 29 * s, failures: []time.Duration{2 * s, 28 * s}, named: []time.Duration{2 * s}, end: turn},
		"a failure in a long wait":    {failures: []time.Duration{time.Minute}, named: []time.Duration{time.Minute}, end: turn},
	} {
		for _, wait := range []time.Duration{0, time.Hour} {
			t.Run(fmt.Sprint(name, " ", wait), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					began, asked := time.Now(), 0
					c := &claim{wait: wait, probed: row.probed, look: backAt(began.Add(row.back))}
					var named []time.Duration
					warn := func(error) { named = append(named, time.Since(began)) }
					_, err := c.outlast(t.Context(), warn, func(ctx context.Context, _ *claim) (*redislock.Lock, error) {
						if asked++; asked <= len(row.failures) {
							scheduled.Sleep(ctx, row.failures[asked-1]-time.Since(began))
							return nil, redislock.ErrUnavailable
						}
						scheduled.Sleep(ctx, turn-time.Since(began))
						return nil, ctx.Err()
					})
					require.Equal(t, row.end, time.Since(began))
					require.Equal(t, row.named, named)
					require.Equal(t, len(row.failures)+1, asked, "a new request would lose the place in the queue")
					if row.end == turn {
						require.NoError(t, err)
					} else {
						require.Equal(t, exit.Unreachable, failure(err).(*exit.Error).Code)
					}
				})
			})
		}
	}
}

func TestRunNamesAFrozenRedisAndOutlastsIt(t *testing.T) {
	s, server, _ := clitest.Serve(t)
	server.Freeze()
	// With this timeout, none of the library's requests fails.
	p := (s + "?read_timeout=10m").Script(t, "exec $REDISLOCK run --wait 1h key echo ran 2>&1")
	require.Contains(t, p.Line(), "waiting up to 30s for Redis: no answer")
	server.Thaw()
	require.Equal(t, "ran", awaitLine(p, "ran"))
	p.Output(0)
}

func TestAQueuedWaiterNeedsNoFurtherAnswer(t *testing.T) {
	_, server, client := clitest.Serve(t)
	require.NoError(t, client.Set(t.Context(), "key", "another", 0).Err())
	w := newWaiting(newApp(clitest.Lookup(nil), io.Discard, io.Discard), "key", &claim{})
	m, err := redislock.NewLockManager(client, redislock.WithObserver(w))
	require.NoError(t, err)
	defer m.Close()
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.Error(t, w.reach(ended, m))
	require.NoError(t, w.reach(t.Context(), m))

	defer m.Lock(t.Context(), "key", time.Minute).Unlock()
	<-w.queued
	server.Freeze()
	defer server.Thaw()
	require.NoError(t, w.reach(t.Context(), m))
}

// Inspect fails in each row, because its several round trips have one limit.
func TestASlowRedisIsNoOutage(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		seed time.Duration // how long the server of the URL takes to connect
		away bool
	}{
		"slow":                   {seed: 4 * time.Second},
		"off":                    {seed: time.Hour, away: true},
		"another node is silent": {away: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				defer time.Sleep(2 * time.Hour) // for abandoned dials
				dial := clitest.DialAfter(map[string]time.Duration{"127.0.0.1:1": row.seed, "127.0.0.1:2": time.Hour})
				a := newApp(clitest.Lookup(nil), io.Discard, io.Discard)
				a.server.Nodes = []*redis.Options{{Addr: "127.0.0.1:1", Dialer: dial, Protocol: 2}}
				client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:2", Dialer: dial})
				defer client.Close()
				m, err := redislock.NewLockManager(client)
				require.NoError(t, err)
				defer m.Close()
				require.Equal(t, row.away, isAway(newWaiting(a, "key", &claim{}).reach(t.Context(), m)))
			})
		})
	}
}

func TestNothingIsLoggedOnceTheManagerIsClosed(t *testing.T) {
	s, server, _ := clitest.Serve(t)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	defer log.Close()
	a := newApp(clitest.Lookup(nil), io.Discard, log)
	require.NoError(t, a.rootCommand().ParseFlags([]string{"-u", string(s)}))
	m, closeAll, err := a.connect()
	require.NoError(t, err)
	lock, err := m.Acquire(t.Context(), "key", time.Minute)
	require.NoError(t, err)
	server.Freeze()
	defer server.Thaw()
	closeAll()
	require.Eventually(t, func() bool { return errors.Is(lock.Unlock(), redis.ErrClosed) }, clitest.Within, 10*time.Millisecond)
	text, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	require.NotContains(t, string(text), "client")
}

func TestWhatATryMakesOfTheAnswersAfterAnOutage(t *testing.T) {
	t.Parallel()
	away, refused := redislock.ErrUnavailable, errors.New("NOPERM")
	taken := fmt.Errorf("%w: %w", redislock.ErrNotAcquired, &redislock.HeldError{})
	for name, row := range map[string]struct {
		answers []error
		want    error
	}{
		"taken at once":            {[]error{taken}, taken},
		"refused":                  {[]error{away, refused}, refused},
		"taken by a stale request": {[]error{away, taken, nil}, nil},
		"taken, then away again":   {[]error{away, taken, away}, away},
		"taken, then paused":       {[]error{away, taken, pausedFor(time.Minute)}, away},
		"taken for longer":         {[]error{away, taken, taken}, away},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, asked := &claim{try: true, minHold: time.Hour}, 0
				_, err := c.outlast(t.Context(), func(error) {}, func(_ context.Context, c *claim) (*redislock.Lock, error) {
					asked++
					require.Equal(t, asked == 3, !c.try && c.wait == undoneWithin, "only the request after a taken key waits")
					return nil, row.answers[asked-1]
				})
				require.Len(t, row.answers, asked)
				require.ErrorIs(t, err, row.want)
				require.Equal(t, len(row.answers) == 1, errors.Is(err, redislock.ErrNotAcquired), "a conflict, which -E 0 hides")
			})
		})
	}
}
