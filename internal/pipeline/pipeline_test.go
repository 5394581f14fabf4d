package pipeline

import (
	"context"
	"encoding"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/protocol"
)

// An echoRequest is a request that sends ECHO.
type echoRequest struct {
	Entry[*echoRequest]
	name          string
	urgent, first bool
	cmd           Command
}

func (r *echoRequest) IsUrgent() bool  { return r.urgent }
func (r *echoRequest) GoesFirst() bool { return r.first }

// A receivedBatch is a batch as the fake server sees it. The test replies on the channel; nil means success.
type receivedBatch struct {
	names  []string
	answer chan error
}

// A fakeUser is a User whose server is played by the test, without a network.
type fakeUser struct {
	t          *testing.T
	mon        base.Monitor
	dispatcher Dispatcher
	server     Server[*echoRequest]
	received   chan receivedBatch
	answered   []string          // the names of the answered requests
	retries    map[string]int    // how often a request is sent again
	refused    map[string]bool   // requests to postpone once
	obsolete   map[string]bool   // requests that are no longer needed
	mustFollow map[string]string // for a request, the request that it must not overtake
	hedged     []string
	stalls     int

	connecting time.Duration // how long a batch waits for a connection
}

func withFakeUser(t *testing.T, test func(u *fakeUser)) {
	synctest.Test(t, func(t *testing.T) {
		u := &fakeUser{t: t, received: make(chan receivedBatch, 100), retries: map[string]int{}, refused: map[string]bool{}, obsolete: map[string]bool{}, mustFollow: map[string]string{}}
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", PoolSize: 2 * maxInFlight})
		defer client.Close()
		client.AddHook(u)
		u.dispatcher.Init(&u.mon, Limits{Batch: MaxBatch}, u.server.Drain)
		u.server.Init(&u.dispatcher, NewBudget(client, client.Options()), u, client, client)
		test(u)
		synctest.Wait()
		u.mon.Lock()
		budget := u.server.budget
		assert.Equal(t, len(u.server.inFlight)+budget.scouts.inFlight, budget.used, "the budget counts what is in flight")
		u.mon.Unlock()
		u.mon.Lock()
		u.dispatcher.Close()
		u.server.Close()
		u.mon.UnlockAndRun()
		u.dispatcher.Join()
	})
}

func (u *fakeUser) DialHook(next redis.DialHook) redis.DialHook { return next }

func (u *fakeUser) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

// ProcessPipelineHook answers in place of a server.
func (u *fakeUser) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(_ context.Context, cmds []redis.Cmder) error {
		var names []string
		for _, cmd := range cmds {
			names = append(names, fmt.Sprint(cmd.Args()[1]))
		}
		time.Sleep(u.connecting)
		args := cmds[0].Args()
		_, _ = args[len(args)-1].(encoding.BinaryMarshaler).MarshalBinary() // as the client does when it writes
		answer := make(chan error)
		u.received <- receivedBatch{names, answer}
		err := <-answer
		for _, cmd := range cmds {
			if err != nil {
				cmd.SetErr(err)
			} else if c, ok := cmd.(interface{ SetVal(any) }); ok {
				c.SetVal("OK")
			}
		}
		return err
	}
}

func (u *fakeUser) HasMoved(*echoRequest) bool { return false }

func (u *fakeUser) IsRedundant(*echoRequest) bool { return false }

func (u *fakeUser) MustFollow(r *echoRequest, inFlight []*Batch[*echoRequest]) *Batch[*echoRequest] {
	for _, b := range inFlight {
		if b.BlocksFollowers() && slices.ContainsFunc(b.Requests, func(other *echoRequest) bool { return u.mustFollow[r.name] == other.name }) {
			return b
		}
	}
	return nil
}

func (u *fakeUser) Pack(b *Batch[*echoRequest]) {
	for _, r := range b.Requests {
		r.cmd = NewCommand("echo", r.name)
		b.Cmds = append(b.Cmds, r.cmd)
	}
}

func (u *fakeUser) HandleReplies(b *Batch[*echoRequest], now time.Time) (again []*echoRequest, failed bool) {
	for _, r := range b.Requests {
		switch {
		case u.refused[r.name]:
			delete(u.refused, r.name)
			u.server.Postpone(r, now.Add(time.Second), now)
		case r.cmd.Err() != nil && u.retries[r.name] > 0:
			u.retries[r.name]--
			again, failed = append(again, r), true
		default:
			u.answered = append(u.answered, r.name)
		}
	}
	return again, failed
}

func (u *fakeUser) Hedge(b *Batch[*echoRequest], _ time.Time) time.Time {
	for _, r := range b.Requests {
		u.hedged = append(u.hedged, r.name)
	}
	return time.Time{}
}

func (u *fakeUser) IsObsolete(r *echoRequest, _ time.Time) bool { return u.obsolete[r.name] }
func (u *fakeUser) Submit(r *echoRequest)                       { u.server.Submit(r) }
func (u *fakeUser) OnStall()                                    { u.stalls++ }

// submit submits requests together.
func (u *fakeUser) submit(names ...string) {
	u.mon.Lock()
	defer u.mon.UnlockAndRun()
	for _, name := range names {
		u.server.Submit(&echoRequest{name: name, urgent: true, first: name == "first"})
	}
}

// expectBatch checks the content of the next batch, and returns the channel that answers it.
func (u *fakeUser) expectBatch(names ...string) chan<- error {
	u.t.Helper()
	synctest.Wait()
	select {
	case next := <-u.received:
		require.Equal(u.t, names, next.names)
		return next.answer
	default:
		u.t.Fatalf("%v has not arrived", names)
		return nil
	}
}

// answerAfter submits one request, and answers it after the given time.
func (u *fakeUser) answerAfter(d time.Duration) {
	u.t.Helper()
	u.submit("before")
	time.Sleep(u.connecting)
	answer := u.expectBatch("before")
	time.Sleep(d)
	answer <- nil
	synctest.Wait()
}

// locked evaluates a condition with the mutex held.
func (u *fakeUser) locked(what func() bool) bool {
	u.mon.Lock()
	defer u.mon.Unlock()
	return what()
}

func (u *fakeUser) expectNoBatch() {
	u.t.Helper()
	synctest.Wait()
	require.Empty(u.t, u.received)
}

var errBroken = errors.New("read: connection reset by peer")

func TestRequestsAreBatchedAtInFlightLimit(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.submit("a")
		a := u.expectBatch("a")
		u.submit("b")
		b := u.expectBatch("b")
		u.submit("c")
		u.submit("d", "e")
		u.submit("first")
		u.expectNoBatch()
		a <- nil
		rest := u.expectBatch("first", "c", "d", "e")
		b <- nil
		rest <- nil
		synctest.Wait()
		require.Len(t, u.answered, 6)
		require.True(t, u.locked(u.server.IsIdle))
	})
}

// A failed request is resent before all later requests. Repeated failures cause a backoff.
func TestFailedRequestIsResentFirst(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.retries["a"] = 2
		u.submit("a")
		a := u.expectBatch("a")
		u.submit("b")
		b := u.expectBatch("b")
		u.submit("c")
		a <- errBroken
		a = u.expectBatch("a", "c")
		a <- errBroken
		u.expectNoBatch()
		require.True(t, u.locked(u.server.IsFailing))
		time.Sleep(MaxBackoff)
		u.expectBatch("a") <- nil
		synctest.Wait()
		b <- nil
		synctest.Wait()
		require.Equal(t, []string{"c", "a", "b"}, u.answered)
		require.False(t, u.locked(u.server.IsFailing))
	})
}

func TestRefusedRequestIsPostponed(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.refused["a"], u.refused["b"], u.obsolete["b"] = true, true, true
		u.submit("a", "b")
		u.expectBatch("a", "b") <- nil
		u.submit("c")
		u.expectBatch("c") <- nil // other requests are not delayed
		time.Sleep(time.Second - 1)
		u.expectNoBatch()
		require.True(t, u.locked(u.server.HasUnsent))
		time.Sleep(time.Microsecond)
		u.expectBatch("a") <- nil
		synctest.Wait()
		require.Equal(t, []string{"c", "a"}, u.answered)
	})
}

// A request does not overtake a batch that it must follow, unless that batch has stalled.
func TestDependentRequestWaitsForBatchUntilItStalls(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.mustFollow["b"], u.mustFollow["d"] = "a", "c"
		u.submit("a")
		a := u.expectBatch("a")
		u.submit("b")
		u.expectNoBatch()
		time.Sleep(time.Millisecond)
		a <- nil
		u.expectBatch("b") <- nil
		u.submit("c")
		c := u.expectBatch("c")
		u.submit("d")
		u.expectNoBatch()
		time.Sleep(StallAfter + time.Millisecond)
		d := u.expectBatch("d")
		require.Equal(t, []string{"c"}, u.hedged)
		c <- nil
		d <- nil
	})
}

// An unresponsive connection delays other requests only until its batch counts as stalled. If many do, a scout has to
// show first that the server answers.
func TestSilentBatchesDoNotCountAgainstInFlightLimit(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		for range maxInFlight * repliesPerBatch {
			u.answerAfter(2 * maxInFlight * batchSpacing)
		}
		u.submit("a")
		a := u.expectBatch("a")
		u.submit("b")
		b := u.expectBatch("b")
		for i := 2; i < maxInFlight; i++ { // as many as the round trip allows
			u.submit("more")
			defer func(more chan<- error) { more <- nil }(u.expectBatch("more"))
		}
		u.submit("c")
		u.expectNoBatch()
		time.Sleep(2 * StallAfter)
		scout := u.expectBatch(protocol.TextOf("scout.lua"))
		u.expectNoBatch()
		scout <- nil
		time.Sleep(scoutLead)
		c := u.expectBatch("c")
		require.Positive(t, u.stalls)
		require.True(t, u.locked(func() bool { return u.server.IsHanging(time.Now(), StallAfter) }))
		a <- nil
		b <- nil
		c <- nil
	})
}

// Each stalled batch has a goroutine. Once the batches are answered, the goroutines beyond the in-flight limit end.
func TestSurplusSenderGoroutinesExit(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.answerAfter(batchSpacing)
		var stalled []chan<- error
		for range minInFlight + 2 {
			u.submit("a")
			stalled = append(stalled, u.expectBatch("a"))
			time.Sleep(2 * StallAfter)
		}
		for _, answer := range stalled {
			answer <- nil
		}
		synctest.Wait()
		require.True(t, u.locked(func() bool { return u.server.parked == minInFlight }))
	})
}

// The first batch has a long deadline, as the round trip is unknown. A later batch is still hedged at its own deadline.
func TestEachBatchIsHedgedAtItsOwnDeadline(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.submit("first of all")
		first := u.expectBatch("first of all")
		time.Sleep(StallAfter + time.Millisecond) // the timer has fired before the first batch's deadline
		u.submit("quick")
		u.expectBatch("quick") <- nil
		u.expectNoBatch()
		first <- nil
		u.expectNoBatch()
		u.submit("silent")
		silent := u.expectBatch("silent")
		time.Sleep(StallAfter + time.Millisecond)
		hedged := u.locked(func() bool { return slices.Contains(u.hedged, "silent") })
		silent <- nil
		require.True(t, hedged)
	})
}

// After Close only Drain sends, and it sends everything.
func TestDrainSendsRemainingRequestsAfterClose(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.mon.Lock()
		u.dispatcher.Close()
		u.mon.UnlockAndRun()
		u.submit("a")
		u.expectNoBatch()
		u.retries["a"] = 1
		var drain sync.WaitGroup
		drain.Go(u.server.Drain)
		u.expectBatch("a") <- errBroken
		time.Sleep(MaxBackoff)
		u.expectBatch("a") <- nil
		drain.Wait()
		require.Equal(t, []string{"a"}, u.answered)
		require.False(t, u.locked(u.server.HasUnsent))
	})
}

func TestWithdrawRemovesUnsentRequests(t *testing.T) {
	withFakeUser(t, func(u *fakeUser) {
		u.mon.Lock()
		defer u.mon.UnlockAndRun()
		a, b, c := &echoRequest{name: "a"}, &echoRequest{name: "b", first: true}, &echoRequest{name: "c"}
		for _, r := range []*echoRequest{a, b, c} {
			u.server.Submit(r)
		}
		require.True(t, u.server.Withdraw(c))
		require.False(t, u.server.Withdraw(c))
		require.Equal(t, []*echoRequest{b, a}, u.server.WithdrawAll())
		require.True(t, u.server.IsIdle())
	})
}

// A failingHook is a client hook that fails every pipeline with its text.
type failingHook string

func (a failingHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (a failingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (a failingHook) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(context.Context, []redis.Cmder) error { return errors.New(string(a)) }
}

// A redirected request uses the client that follows redirections, whatever the same goroutine has sent to the node
// before, and vice versa.
func TestRedirectedBatchUsesSeparatePipeline(t *testing.T) {
	var s Server[*echoRequest]
	client, node := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"}), redis.NewClient(&redis.Options{Addr: "127.0.0.1:1"})
	defer client.Close()
	defer node.Close()
	client.AddHook(failingHook("from the client"))
	node.AddHook(failingHook("from the node"))
	s.Init(new(Dispatcher), new(Budget), nil, client, node)
	var before wire
	for range 2 {
		for follow, want := range map[bool]string{true: "from the client", false: "from the node"} {
			b := &Batch[*echoRequest]{FollowsRedirect: follow, Cmds: []redis.Cmder{NewCommand("ping")}, ctx: t.Context()}
			s.setStamps(b)
			s.exchange(b, &before)
			require.EqualError(t, b.Cmds[0].Err(), want)
		}
	}
}
