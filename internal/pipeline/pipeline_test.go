package pipeline

import (
	"context"
	"encoding"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
)

// asked is a request: an ECHO.
type asked struct {
	Entry[*asked]
	name          string
	urgent, first bool
	cmd           Command
}

func (r *asked) IsUrgent() bool  { return r.urgent }
func (r *asked) GoesFirst() bool { return r.first }

// An arrival is the content of a batch that reaches the server. The server answers on the channel; nil means success.
type arrival struct {
	names  []string
	answer chan error
}

// A user asks a server that the test plays: no network is there.
type user struct {
	t          *testing.T
	mon        base.Monitor
	dispatcher Dispatcher
	server     Server[*asked]
	came       chan arrival
	heard      []string          // whose answers have come
	again      map[string]int    // how often a request is sent again
	refused    map[string]bool   // is put aside once
	vain       map[string]bool   // need not be sent any more
	after      map[string]string // may not overtake
	copied     []string
	stalls     int

	connecting time.Duration // how long a batch waits for a connection
}

func start(t *testing.T, test func(u *user)) {
	synctest.Test(t, func(t *testing.T) {
		u := &user{t: t, came: make(chan arrival, 100), again: map[string]int{}, refused: map[string]bool{}, vain: map[string]bool{}, after: map[string]string{}}
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", PoolSize: 2 * maxAtOnce})
		defer client.Close()
		client.AddHook(u)
		u.dispatcher.Init(&u.mon, Limits{Batch: MaxBatch}, func() { u.server.Drain() })
		u.server.Init(&u.dispatcher, u, client, client)
		test(u)
		u.mon.Lock()
		u.dispatcher.Close()
		u.server.Close()
		u.mon.Exit()
		u.dispatcher.Join()
	})
}

func (u *user) DialHook(next redis.DialHook) redis.DialHook { return next }

func (u *user) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

// ProcessPipelineHook answers in place of a server.
func (u *user) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(_ context.Context, cmds []redis.Cmder) error {
		var names []string
		for _, cmd := range cmds {
			names = append(names, fmt.Sprint(cmd.Args()[1]))
		}
		time.Sleep(u.connecting)
		_, _ = cmds[0].Args()[1].(encoding.BinaryMarshaler).MarshalBinary() // as the client does when it writes
		answer := make(chan error)
		u.came <- arrival{names, answer}
		err := <-answer
		for _, cmd := range cmds {
			if err != nil {
				cmd.SetErr(err)
			} else if c, ok := cmd.(interface{ SetVal(any) }); ok {
				c.SetVal("well")
			}
		}
		return err
	}
}

func (u *user) IsRedundant(*asked) bool { return false }

func (u *user) MustFollow(r *asked, underWay []*Batch[*asked]) *Batch[*asked] {
	for _, b := range underWay {
		if b.BlocksFollowers() && slices.ContainsFunc(b.Requests, func(other *asked) bool { return u.after[r.name] == other.name }) {
			return b
		}
	}
	return nil
}

func (u *user) Pack(b *Batch[*asked]) {
	for _, r := range b.Requests {
		r.cmd = NewCommand("echo", r.name)
		b.Cmds = append(b.Cmds, r.cmd)
	}
}

func (u *user) HandleReplies(b *Batch[*asked], now time.Time) (again []*asked, failed bool) {
	for _, r := range b.Requests {
		switch {
		case u.refused[r.name]:
			delete(u.refused, r.name)
			u.server.Postpone(r, now.Add(time.Second), now)
		case r.cmd.Err() != nil && u.again[r.name] > 0:
			u.again[r.name]--
			again, failed = append(again, r), true
		default:
			u.heard = append(u.heard, r.name)
		}
	}
	return again, failed
}

func (u *user) Hedge(b *Batch[*asked], _ time.Time) time.Time {
	for _, r := range b.Requests {
		u.copied = append(u.copied, r.name)
	}
	return time.Time{}
}

func (u *user) IsObsolete(r *asked, _ time.Time) bool { return u.vain[r.name] }
func (u *user) Submit(r *asked)                       { u.server.Submit(r) }
func (u *user) OnStall()                              { u.stalls++ }

// submit submits requests together.
func (u *user) submit(names ...string) {
	u.mon.Lock()
	defer u.mon.Exit()
	for _, name := range names {
		u.server.Submit(&asked{name: name, urgent: true, first: name == "first"})
	}
}

// arrives checks the content of the next batch, and returns the channel that answers it.
func (u *user) arrives(names ...string) chan<- error {
	u.t.Helper()
	synctest.Wait()
	select {
	case next := <-u.came:
		require.Equal(u.t, names, next.names)
		return next.answer
	default:
		u.t.Fatalf("%v has not arrived", names)
		return nil
	}
}

// answerAfter has one request answered after the given time.
func (u *user) answerAfter(d time.Duration) {
	u.t.Helper()
	u.submit("before")
	time.Sleep(u.connecting)
	answer := u.arrives("before")
	time.Sleep(d)
	answer <- nil
	synctest.Wait()
}

// says returns what the server says of itself.
func (u *user) says(what func() bool) bool {
	u.mon.Lock()
	defer u.mon.Unlock()
	return what()
}

func (u *user) nothing() {
	u.t.Helper()
	synctest.Wait()
	require.Empty(u.t, u.came)
}

var errBroken = errors.New("read: connection reset by peer")

func TestWhatComesWhileOthersAreUnderWayGoesTogether(t *testing.T) {
	start(t, func(u *user) {
		u.submit("a")
		a := u.arrives("a")
		u.submit("b")
		b := u.arrives("b")
		u.submit("c")
		u.submit("d", "e")
		u.submit("first")
		u.nothing()
		a <- nil
		rest := u.arrives("first", "c", "d", "e")
		b <- nil
		rest <- nil
		synctest.Wait()
		require.Len(t, u.heard, 6)
		require.True(t, u.says(u.server.IsIdle))
	})
}

// A failed request is sent again before all later ones. A server that keeps failing is left alone for a moment.
func TestWhatHasFailedGoesFirst(t *testing.T) {
	start(t, func(u *user) {
		u.again["a"] = 2
		u.submit("a")
		a := u.arrives("a")
		u.submit("b")
		b := u.arrives("b")
		u.submit("c")
		a <- errBroken
		a = u.arrives("a", "c")
		a <- errBroken
		u.nothing()
		require.True(t, u.says(u.server.IsFailing))
		time.Sleep(MaxBackoff)
		u.arrives("a") <- nil
		synctest.Wait()
		b <- nil
		synctest.Wait()
		require.Equal(t, []string{"c", "a", "b"}, u.heard)
		require.False(t, u.says(u.server.IsFailing))
	})
}

func TestWhatIsRefusedIsPutAside(t *testing.T) {
	start(t, func(u *user) {
		u.refused["a"], u.refused["b"], u.vain["b"] = true, true, true
		u.submit("a", "b")
		u.arrives("a", "b") <- nil
		u.submit("c")
		u.arrives("c") <- nil // others need not suffer
		time.Sleep(time.Second - 1)
		u.nothing()
		require.True(t, u.says(u.server.HasUnsent))
		time.Sleep(time.Microsecond)
		u.arrives("a") <- nil
		synctest.Wait()
		require.Equal(t, []string{"c", "a"}, u.heard)
	})
}

// A request that must follow one under way does follow it, but does not wait for a batch that has stalled.
func TestOvertaking(t *testing.T) {
	start(t, func(u *user) {
		u.after["b"], u.after["d"] = "a", "c"
		u.submit("a")
		a := u.arrives("a")
		u.submit("b")
		u.nothing()
		time.Sleep(time.Millisecond)
		a <- nil
		u.arrives("b") <- nil
		u.submit("c")
		c := u.arrives("c")
		u.submit("d")
		u.nothing()
		time.Sleep(StallAfter + time.Millisecond)
		d := u.arrives("d")
		require.Equal(t, []string{"c"}, u.copied)
		c <- nil
		d <- nil
	})
}

// A silent connection holds up nobody for longer than it takes to notice.
func TestStalledBatchesDoNotCount(t *testing.T) {
	start(t, func(u *user) {
		for range maxAtOnce * repliesPerBatch {
			u.answerAfter(2 * maxAtOnce * apart)
		}
		u.submit("a")
		a := u.arrives("a")
		u.submit("b")
		b := u.arrives("b")
		for i := 2; i < maxAtOnce; i++ { // as many as the round trip allows
			u.submit("more")
			defer func(more chan<- error) { more <- nil }(u.arrives("more"))
		}
		u.submit("c")
		u.nothing()
		time.Sleep(2 * StallAfter)
		c := u.arrives("c")
		require.Positive(t, u.stalls)
		require.True(t, u.says(func() bool { return u.server.IsHanging(time.Now(), StallAfter) }))
		a <- nil
		b <- nil
		c <- nil
	})
}

// Each stalled batch has a goroutine. Once the batches are back, only as many stay as may be in flight.
func TestSpareGoroutinesEnd(t *testing.T) {
	start(t, func(u *user) {
		u.answerAfter(apart)
		var stalled []chan<- error
		for range minAtOnce + 2 {
			u.submit("a")
			stalled = append(stalled, u.arrives("a"))
			time.Sleep(2 * StallAfter)
		}
		for _, answer := range stalled {
			answer <- nil
		}
		synctest.Wait()
		require.True(t, u.says(func() bool { return u.server.parked == minAtOnce }))
	})
}

// The first batch may take long, as nothing is known of the server yet. That does not delay the hedging of a later one.
func TestEachBatchIsRescuedWhenItIsDue(t *testing.T) {
	start(t, func(u *user) {
		u.submit("first of all")
		first := u.arrives("first of all")
		time.Sleep(StallAfter + time.Millisecond) // the timer has found that it is not due yet
		u.submit("quick")
		u.arrives("quick") <- nil
		u.nothing()
		first <- nil
		u.nothing()
		u.submit("silent")
		silent := u.arrives("silent")
		time.Sleep(StallAfter + time.Millisecond)
		hedged := u.says(func() bool { return slices.Contains(u.copied, "silent") })
		silent <- nil
		require.True(t, hedged)
	})
}

// After Close only Drain sends, and it sends everything.
func TestDrain(t *testing.T) {
	start(t, func(u *user) {
		u.mon.Lock()
		u.dispatcher.Close()
		u.mon.Exit()
		u.submit("a")
		u.nothing()
		u.again["a"] = 1
		drained := make(chan bool, 1)
		go func() { drained <- u.server.Drain() }()
		u.arrives("a") <- errBroken
		time.Sleep(MaxBackoff)
		u.arrives("a") <- nil
		require.True(t, <-drained)
		require.Equal(t, []string{"a"}, u.heard)
		require.False(t, u.server.Drain())
	})
}

func TestWithdraw(t *testing.T) {
	start(t, func(u *user) {
		u.mon.Lock()
		defer u.mon.Exit()
		a, b, c := &asked{name: "a"}, &asked{name: "b", first: true}, &asked{name: "c"}
		for _, r := range []*asked{a, b, c} {
			u.server.Submit(r)
		}
		require.True(t, u.server.Withdraw(c))
		require.False(t, u.server.Withdraw(c))
		require.Equal(t, []*asked{b, a}, u.server.WithdrawAll())
		require.True(t, u.server.IsIdle())
	})
}

// answers is a client's hook that answers everything with an error.
type answers string

func (a answers) DialHook(next redis.DialHook) redis.DialHook { return next }

func (a answers) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (a answers) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(context.Context, []redis.Cmder) error { return errors.New(string(a)) }
}

// A redirected request uses the client that follows redirections, whatever the same goroutine has sent to the node
// before, and vice versa.
func TestWhatFollowsARedirectionHasAPipeOfItsOwn(t *testing.T) {
	var s Server[*asked]
	client, node := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}), redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer client.Close()
	defer node.Close()
	client.AddHook(answers("from the client"))
	node.AddHook(answers("from the node"))
	s.Init(new(Dispatcher), nil, client, node)
	var before pipes
	for range 2 {
		for follow, want := range map[bool]string{true: "from the client", false: "from the node"} {
			pipe := s.pipeFor(&Batch[*asked]{FollowsRedirect: follow}, &before)
			require.NoError(t, pipe.BatchProcess(t.Context(), NewCommand("ping")))
			_, err := pipe.Exec(t.Context())
			require.EqualError(t, err, want)
		}
	}
}
