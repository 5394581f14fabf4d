//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redislock/redislock"
	"github.com/stretchr/testify/require"
)

func TestRunOutlastsARestartOfRedis(t *testing.T) {
	for _, line := range []string{"run", "run --wait 1h", "run --shared", "run --permits 2", "run --poll 50ms", "try -E 0 --min-hold 10m"} {
		t.Run(line, func(t *testing.T) {
			s, server, _ := serve(t)
			server.Kill()
			p := s.script(t, "exec $REDISLOCK -q "+line+" key echo ran 2>&1")
			require.Regexp(t, `waiting up to 30s for Redis: .*refused`, awaitLine(p, "waiting up to"))
			server.Run()
			require.Equal(t, "ran", awaitLine(p, "ran"))
			p.output(0)
		})
	}
}

// awaitLine skips the records of the library's log.
func awaitLine(p *process, text string) string {
	p.t.Helper()
	for {
		if line := p.line(); strings.Contains(line, text) && !strings.HasPrefix(line, "time=") {
			return line
		}
	}
}

func TestASignalEndsTheWaitForRedis(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"run", "try --min-hold 10m"} {
		p := nowhere(t).script(t, "exec $REDISLOCK "+line+" key echo ran 2>&1")
		awaitLine(p, "waiting up to")
		p.signal(syscall.SIGTERM)
		require.Contains(t, p.output(codeSignal+int(syscall.SIGTERM)), "ended by signal")
	}
}

// The probe has not seen the server, so it is the request that is refused.
func TestAWrongPasswordEndsTheWaitForRedis(t *testing.T) {
	s, server, _ := serve(t, "--requirepass", "right")
	server.Kill()
	p := s.script(t, "REDISCLI_AUTH=wrong exec $REDISLOCK run key echo ran 2>&1")
	awaitLine(p, "waiting up to")
	server.Run()
	require.Contains(t, p.output(codeUnreachable), "WRONGPASS")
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
