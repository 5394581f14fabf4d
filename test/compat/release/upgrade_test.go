package main

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The permissions that docs/redis.md lists at 8db097d. Operators have copied them, so this line never changes.
const documentedACL = `resetchannels ~app:* ~redislock:* &redislock:* &__keyspace@*__:app:*
	+set +get +mget +incr +incrby +del +exists +pexpire +pttl +time +zadd +zpopmin +zrange +zrank +zrem +zremrangebyrank
	+zscore +eval +evalsha +publish +pubsub|numsub +subscribe +unsubscribe +ping`

// A site is a Redis that processes of several commits use.
type site struct {
	admin           *redis.Client
	url, limitedURL string // of a user with all permissions, and with the documented ones
}

func newSite(t *testing.T, furtherRights string) site {
	server := redistest.Start(t)
	s := site{server.Client(nil), "redis://" + server.Addr, "redis://locker:secret@" + server.Addr}
	var args []any
	for word := range strings.FieldsSeq("ACL SETUSER locker on >secret " + documentedACL + " " + furtherRights) {
		args = append(args, word)
	}
	require.NoError(t, s.admin.Do(t.Context(), args...).Err())
	return s
}

// start starts a process, with the documented permissions if it is to share a queue.
func (s site) start(t *testing.T, commit string, args ...string) *process {
	url := s.url
	if commit == previous || commit == current {
		url = s.limitedURL
	}
	return start(t, commit, append([]string{url}, args...)...)
}

func (s site) awaitWaiters(t *testing.T, key string, n int64) {
	t.Helper()
	require.Eventually(t, func() bool { return s.admin.ZCard(t.Context(), "redislock:queue:{app:"+key+"}").Val() == n },
		patience, time.Millisecond, "%d waiters for %s", n, key)
}

// rollOuts returns in which directions stored data is passed on: from any release to the checkout, and back to the previous one.
func rollOuts(from []string) (pairs [][2]string) {
	for _, old := range from {
		pairs = append(pairs, [2]string{old, current})
	}
	return append(pairs, [2]string{current, previous})
}

// Neither gets a key that the other holds, and what a waiter leaves when it is stopped blocks nobody.
func TestEveryReleaseAndTheCheckoutExcludeEachOther(t *testing.T) {
	build(t, tested(releases)...)
	for _, old := range tested(releases) {
		for _, commits := range [][2]string{{old, current}, {current, old}} {
			t.Run(commits[0]+" holds before "+commits[1], func(t *testing.T) {
				s := newSite(t, "")
				holder, waiter := s.start(t, commits[0], "obey"), s.start(t, commits[1], "obey")
				holder.tell(t, "lock key")
				token := holder.tokenAfter(t, 0)
				waiter.tell(t, "lock key")
				s.awaitWaiters(t, "key", 1)
				require.NoError(t, waiter.cmd.Process.Kill())
				require.Empty(t, waiter.rest(t), "it was told that it holds the key")
				require.Eventually(t, func() bool { return len(s.admin.PubSubChannels(t.Context(), protocol.GrantChannel+"*").Val()) == 0 },
					patience, time.Millisecond, "Redis notices that the waiter is gone")
				holder.unlock(t)

				next := s.start(t, current, "obey")
				next.tell(t, "lock key")
				next.tokenAfter(t, token)
			})
		}
	}
}

// The previous release and the checkout hand a key to each other in the order of the line, whichever of them holds and waits.
func TestWaitersOfMixedVersionsAreServedInOrder(t *testing.T) {
	build(t, previous)
	for _, order := range []string{"on", "no", "ono", "non", "nonon", "onoon", "nnoon", "oonno"} { // the holder first; o is old
		t.Run(order, func(t *testing.T) {
			s := newSite(t, "")
			var line []*process
			var last int64
			granted := func(p *process) {
				token, err := strconv.ParseInt(p.hear(t), 10, 64)
				require.NoError(t, err)
				require.Greater(t, token, last)
				last = token
			}
			for i, which := range order {
				p := s.start(t, map[rune]string{'o': previous, 'n': current}[which], "obey")
				p.tell(t, "lock key")
				if line = append(line, p); i == 0 {
					granted(p)
				}
				s.awaitWaiters(t, "key", int64(i))
			}
			// Nobody releases before it is told to, so a grant out of turn leaves the next in line waiting in vain.
			for i, p := range line {
				if i > 0 {
					granted(p)
				}
				p.tell(t, "unlock")
				require.Equal(t, "released", p.hear(t))
			}
			for _, p := range line {
				p.finish(t)
			}
			require.Zero(t, s.admin.Exists(t.Context(), "app:key", "redislock:queue:{app:key}").Val())
		})
	}
}

// A process of the previous release and one of the checkout contend for one key, with three callers each.
func TestMixedVersionsShareOneQueue(t *testing.T) {
	const locks = 600
	build(t, previous)
	s, commits := newSite(t, ""), []string{previous, current}
	gate := s.start(t, current, "obey") // holds the key until all wait
	gate.tell(t, "lock key")
	gate.hear(t)
	var processes []*process
	for _, commit := range commits {
		processes = append(processes, s.start(t, commit, "contend", commit, s.url))
	}
	s.awaitWaiters(t, "key", 6)
	gate.tell(t, "unlock")
	require.Eventually(t, func() bool { return s.admin.LLen(t.Context(), "history").Val() >= 2*locks }, patience, 20*time.Millisecond)
	for _, p := range processes {
		require.NoError(t, p.in.Close())
	}
	for _, p := range append(processes, gate) {
		p.finish(t)
	}

	history, err := s.admin.LRange(t.Context(), "history", 0, -1).Result()
	require.NoError(t, err)
	shares, last := make(map[string]int), int64(0)
	for i := 0; i < len(history); i += 2 {
		var commit string
		var token int64
		_, err := fmt.Sscanf(history[i], "begin %s %d", &commit, &token)
		require.NoError(t, err, history[i])
		require.Equal(t, fmt.Sprint("end ", commit, " ", token), history[i+1], "two holders")
		require.Greater(t, token, last)
		if last = token; i < 2*locks {
			shares[commit]++
		}
	}
	t.Log(shares)
	for _, commit := range commits {
		require.Greater(t, shares[commit], locks/4, "%s has less than half of its share", commit)
	}
}

// ReleaseValue takes a key from a holder of any release, and hands it to the next waiter. The previous release is
// notified, and the others detect the loss at the latest when they extend the lease.
func TestReleaseValueTakesALockFromEarlierVersions(t *testing.T) {
	build(t, tested(releases)...)
	for _, old := range tested(releases) {
		for _, kind := range []string{"generated", "custom"} {
			t.Run(old+"/"+kind, func(t *testing.T) {
				// Without keyspace channels, as a holder that subscribes to its key also checks it, and so needs no notice.
				s := newSite(t, "resetchannels &redislock:*")
				options, err := redis.ParseURL(s.limitedURL)
				require.NoError(t, err)
				client := redis.NewClient(options)
				defer client.Close()
				m, err := redislock.NewLockManager(client, redislock.WithPrefix("app:"))
				require.NoError(t, err)
				defer m.Close()

				holder, next := s.start(t, old, "obey"), s.start(t, previous, "obey")
				notified := old == previous
				if kind == "custom" {
					holder.tell(t, "lock key mine")
				} else {
					holder.tell(t, "lock key")
				}
				holder.hear(t)
				holder.tell(t, "value")
				value := holder.hear(t)
				if notified { // or else the holder finds the loss by the check that follows its subscription
					channel := cmp.Or(protocol.ChannelOf(value), protocol.ChosenChannel)
					require.Eventually(t, func() bool { return s.admin.PubSubNumSub(t.Context(), channel).Val()[channel] > 0 },
						patience, time.Millisecond, "the holder subscribes to %s", channel)
				}
				next.tell(t, "lock key")
				s.awaitWaiters(t, "key", 1)

				require.NoError(t, m.ReleaseValue(t.Context(), "key", value))
				next.hear(t)
				if !notified {
					holder.tell(t, "extend")
				}
				holder.tell(t, "lost")
				require.Equal(t, "true", holder.hear(t))
				holder.finish(t)

				next.tell(t, "value")
				require.NoError(t, m.ReleaseValue(t.Context(), "key", next.hear(t)), "the next holder has kept the key")
				require.Zero(t, s.admin.Exists(t.Context(), "app:key", "redislock:queue:{app:key}").Val())
				next.finish(t)
			})
		}
	}
}

// What a release has stored opens in the checkout. During a roll-out the reverse happens too.
func TestDataStoredByEarlierVersionsIsReadable(t *testing.T) {
	build(t, tested(format1)...)
	const want = `resumed with a higher token: true
handle is used up: true
limit and permits held: 3 2
two more are refused: true
a writer is refused: true
note: map[job:backup]
leader: 10.0.0.1:80
fence in Redis: true <nil>
fence in SQL: true <nil>
replayed: 201 /orders/1 first answer
another request with that key: 422
`
	for _, commits := range rollOuts(tested(format1)) {
		t.Run(commits[0]+" to "+commits[1], func(t *testing.T) {
			s, dir := newSite(t, ""), t.TempDir()
			start(t, commits[0], s.url, "store", dir).finish(t)
			require.Equal(t, want, start(t, commits[1], s.url, "open", dir).finish(t))
		})
	}
	for _, old := range tested(format1) {
		s := newSite(t, "")
		require.Equal(t, s.start(t, old, "schemas").finish(t), s.start(t, current, "schemas").finish(t),
			"users have made the tables of %s, and test/compat/fence tries only the current ones", old)
	}
}

// A release and the checkout date the restart guard's pause from one marker, so a roll-out begins no new pause.
func TestRestartGuardKeepsItsMarkerInARollOut(t *testing.T) {
	guarded := tested(format1[2:]) // earlier releases have the guard only in a quorum
	build(t, guarded...)
	for _, commits := range rollOuts(guarded) {
		t.Run(commits[0]+" to "+commits[1], func(t *testing.T) {
			s := newSite(t, "+info")
			markerAfter := func(commit string) string {
				s.start(t, commit, "use", "guard").finish(t)
				marker, err := s.admin.Get(t.Context(), protocol.HistoryKey).Result()
				require.NoError(t, err, commit)
				return marker
			}
			require.Equal(t, markerAfter(commits[0]), markerAfter(commits[1]))
		})
	}
}

// What the documented permissions allow with the previous release, they allow with the checkout.
func TestDocumentedPermissionsSuffice(t *testing.T) {
	build(t, previous)
	for rights, features := range map[string][]string{
		"":                            {"handover", "expiry", "crowd", "options", "readers", "permits", "several", "handles", "break"},
		"+hset +hget +hexists +hmget": {"leaders"},
		"+hset +hget +hgetall":        {"notes"},
		"+zcard":                      {"long line"},
		"+scan +getrange":             {"listing"},
	} {
		for _, feature := range features {
			for _, commit := range []string{previous, current} {
				t.Run(feature+"/"+commit, func(t *testing.T) { newSite(t, rights).start(t, commit, "use", feature).finish(t) })
			}
		}
	}
}
