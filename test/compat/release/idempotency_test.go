package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A request reaches one process, and its retry the other: while the handler runs, and again afterwards.
func TestPreviousReleaseAndCheckoutRepeatNoRequest(t *testing.T) {
	build(t, previous)
	for _, commits := range [][2]string{{previous, current}, {current, previous}} {
		for _, prefix := range []string{"", "app:"} {
			for _, caller := range []string{"", "ann"} {
				t.Run(fmt.Sprintf("%s to %s/prefix=%s/caller=%s", commits[0], commits[1], prefix, caller), func(t *testing.T) {
					s := newSite(t, "")
					first := start(t, commits[0], s.url, "requests", "the first", prefix, caller)
					second := start(t, commits[1], s.url, "requests", "the second", prefix, caller)
					const want = "201 order of the first"
					for i, pair := range pairsOfSpellings() {
						for _, when := range []string{"meanwhile", "afterwards"} {
							text := fmt.Sprint(when, i)
							key, retry := strings.Replace(pair[0], "KEY", text, 1), strings.Replace(pair[1], "KEY", text, 1)
							first.tell(t, key)
							require.Equal(t, "runs", first.hear(t), key)
							if when == "meanwhile" {
								second.tell(t, retry)
								require.Eventually(t, func() bool { return len(s.admin.Keys(t.Context(), "redislock:queue:*").Val()) > 0 },
									patience, time.Millisecond, "%s waits for %s", retry, key)
							}
							first.tell(t, "finish")
							require.Equal(t, want, first.hear(t), key)
							if when == "afterwards" {
								second.tell(t, retry)
							}
							require.Equal(t, want, second.hear(t), "%s after %s", retry, key)
							require.Eventually(t, func() bool { return len(s.admin.Keys(t.Context(), "redislock:queue:*").Val()) == 0 },
								patience, time.Millisecond, "the queue is gone, so that the next one is that of the next retry")
						}
					}
					require.Empty(t, first.finish(t))
					require.Empty(t, second.finish(t))
				})
			}
		}
	}
}

// Redis forgets the lock of the checkout's request, which takes the key again.
func TestPreviousReleaseWaitsForARequestWhoseLockWasForgotten(t *testing.T) {
	build(t, previous)
	s := newSite(t, "")
	first := start(t, current, s.url, "requests", "the first", "", "ann")
	second := start(t, previous, s.url, "requests", "the second", "", "ann")
	keys := func(pattern string) []string { return s.admin.Keys(t.Context(), pattern).Val() }
	first.tell(t, "key")
	require.Equal(t, "runs", first.hear(t))
	require.EqualValues(t, 1, s.admin.Del(t.Context(), keys("idempotency:lock:*")...).Val())
	require.Eventually(t, func() bool { return len(keys("idempotency:lock:*")) > 0 }, patience, time.Millisecond, "the key is taken again")
	second.tell(t, "key")
	require.Eventually(t, func() bool { return len(keys("redislock:queue:*")) > 0 }, patience, time.Millisecond, "the retry waits")
	first.tell(t, "finish")
	for _, p := range []*process{first, second} {
		require.Equal(t, "201 order of the first", p.hear(t))
		require.Empty(t, p.finish(t))
	}
}

// pairsOfSpellings returns each spelling of a key with each that means the same.
func pairsOfSpellings() (pairs [][2]string) {
	for _, same := range [][]string{
		{`KEY`, `"KEY"`, `"KEY";v=1`, `"KEY";v=2`},
		{`KEY\"`, `"KEY\\\""`, `"KEY\\\"";v=1`}, // its text needs escapes
		{`"\"KEY"`, `"\"KEY";v=1`},              // its text begins with a quote, so it cannot be bare
	} {
		for _, a := range same {
			for _, b := range same {
				pairs = append(pairs, [2]string{a, b})
			}
		}
	}
	return pairs
}
