package events

import (
	"context"
	"log"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	"github.com/redislock/redislock/test/integration/harness"
)

// defaultLog collects what goes to slog.Default until the test ends. The test must not be parallel.
func defaultLog(t *testing.T) *harness.LogBuffer {
	before, writer, flags, text := slog.Default(), log.Writer(), log.Flags(), new(harness.LogBuffer)
	slog.SetDefault(text.Logger())
	t.Cleanup(func() {
		slog.SetDefault(before)
		log.SetOutput(writer)
		log.SetFlags(flags)
	})
	return text
}

func TestCampaignThatKeepsFailingAlertsTheOperator(t *testing.T) {
	harness.SkipIfShort(t)
	for cause, fail := range map[string]func(b *harness.Bubble){
		"WRONGPASS": func(b *harness.Bubble) { b.Server.SetError("WRONGPASS invalid username-password pair") },
		"refused":   func(b *harness.Bubble) { b.Refused.Store(true) },
		"READONLY":  func(b *harness.Bubble) { b.Replica.Store(true) },
		"cause=":    func(b *harness.Bubble) { b.Frozen.Store(true) },
	} {
		t.Run(cause, func(t *testing.T) {
			harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
				text := defaultLog(t) // after the manager was made
				fail(b)
				short, cancel := context.WithTimeout(ctx, 5*time.Minute)
				defer cancel()
				_, result := harness.Lead(short, b.Manager, 30*time.Second)
				time.Sleep(10 * time.Second)
				require.Equal(t, 1, strings.Count(text.String(), "a campaign keeps failing"))
				require.Contains(t, text.String(), cause)
				<-result
				require.InDelta(t, 4.5, strings.Count(text.String(), "\n"), 0.5, "once a minute, and nothing else")
				b.Frozen.Store(false)
				time.Sleep(time.Minute) // for the clean-up
			})
		})
	}
}

func TestHealthyManagerWithoutALoggerPrintsNothing(t *testing.T) {
	harness.SkipIfShort(t)
	text := defaultLog(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		standby := b.Another(t)
		terms, result := harness.Lead(ctx, b.Manager, 3*time.Second)
		first := <-terms
		others, otherResult := harness.Lead(ctx, standby.Manager, 3*time.Second)
		time.Sleep(time.Minute)
		standby.Cut() // which it gets over
		time.Sleep(time.Minute)
		first.Result <- nil
		(<-others).Result <- nil
		require.NoError(t, <-result)
		require.NoError(t, <-otherResult)
	})
	require.Empty(t, text.String())
}

func TestChangeOfTheConfigurationIsLoggedWithoutALogger(t *testing.T) {
	text, own := defaultLog(t), new(harness.LogBuffer)
	client := redistest.Start(t).Client(nil)
	require.NoError(t, client.ConfigSet(ctx, "notify-keyspace-events", "").Err())
	harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired), redislock.WithLogger(own.Logger()))
	require.Contains(t, own.String(), "keyspace events switched on")
	require.Empty(t, text.String())

	require.NoError(t, client.ConfigSet(ctx, "notify-keyspace-events", "").Err())
	harness.NewManager(t, client, redislock.WithKeyspaceEvents(redislock.KeyspaceRequired))
	require.Contains(t, text.String(), "keyspace events switched on")
}

func TestDefaultLoggerReportsEachLossCauseOncePerMinute(t *testing.T) {
	text := defaultLog(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		for range 20 {
			harness.Acquire(t, b.Manager, "key", time.Second)
			time.Sleep(2 * time.Second)
		}
		require.Equal(t, 1, strings.Count(text.String(), "\n"), text)
		require.Regexp(t, `lock lost.* key=key .*cause="the lease ran out`, text.String())
		require.NotContains(t, text.String(), "stalled")

		deleted := harness.Acquire(t, b.Manager, "key", 3*time.Second, redislock.WithAutoRenew(time.Hour))
		b.Server.Del("key")
		harness.AwaitDone(t, deleted)
		time.Sleep(time.Minute)
		require.Equal(t, 2, strings.Count(text.String(), "\n"), text)

		harness.Acquire(t, b.Manager, "key", time.Second)
		time.Sleep(2 * time.Second)
		require.Contains(t, text.String(), "omitted=19")
	})
}

func TestLeaderThatDoesNotReturnIsLoggedWithoutALogger(t *testing.T) {
	harness.SkipIfShort(t)
	text := defaultLog(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		resignable, resign := context.WithCancel(ctx)
		terms, result := harness.Lead(resignable, b.Manager, time.Second)
		term := <-terms
		resign()
		time.Sleep(90 * time.Second)
		require.Equal(t, 2, strings.Count(text.String(), "does not return"), text)
		term.Result <- nil
		<-result
	})
}
