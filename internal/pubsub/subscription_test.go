package pubsub

import (
	"bytes"
	"context"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/pipeline"
)

// A fakeUser is a User that wants some channels, and records its callbacks.
type fakeUser struct {
	Subscription
	server  *miniredis.Miniredis
	manager base.Base

	// Guarded by the mutex.
	primary, secondary []string
	conn               *silenceableConn // the latest connection
	wires              []*silenceableConn
	calls              []string
	useless            bool     // EnsurePublished reports that the secondary channels are useless
	late               []string // replaces the primary channels while the next connection is being made
	checks             int
}

// withSubscription runs a test that listens to some channels in fake time.
func withSubscription(t *testing.T, first, secondary []string, test func(t *testing.T, r *fakeUser)) {
	synctest.Test(t, func(t *testing.T) {
		r := &fakeUser{server: miniredis.NewMiniRedis(), primary: first, secondary: secondary}
		client := redis.NewClient(&redis.Options{
			Addr:                     "127.0.0.1:2", // never dialed; a host name would be resolved
			Dialer:                   r.dial,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		})
		require.NoError(t, r.manager.Init(nil))
		r.Init(&r.manager, Options{RTT: new(pipeline.RoundTrip), Client: client, PrimaryPrefix: "first", NeedsPrimary: true}, r)
		defer func() { // also after a failure, as leftover goroutines cause a panic
			r.do(func() { r.manager.AdvanceTo(base.Closed) })
			r.manager.CancelQuit()
			r.Close()
			r.manager.Running.Wait()
			_ = client.Close()
			synctest.Sleep(time.Minute) // lets the client's goroutines end
			for _, w := range r.wires {
				close(w.written)
			}
			r.server.Close()
		}()
		r.do(r.Start)
		synctest.Wait()
		test(t, r)
	})
}

func (r *fakeUser) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	if ctx.Err() != nil { // see goredis.NoRedial
		return nil, ctx.Err()
	}
	r.manager.Mu.Lock()
	defer r.manager.Mu.Unlock()
	conn, err := r.server.Dial()
	if err != nil {
		return nil, err
	}
	r.conn = newSilenceableConn(conn)
	r.wires = append(r.wires, r.conn)
	if r.late != nil {
		r.primary = r.late
	}
	return r.conn, nil
}

// A silenceableConn discards writes once it is silent. It has a buffer, like a socket and unlike the pipes of miniredis,
// so that a write does not block while the server is writing.
type silenceableConn struct {
	net.Conn
	written chan []byte
	silent  atomic.Bool
	slow    atomic.Bool // each write takes a millisecond to arrive
}

func newSilenceableConn(conn net.Conn) *silenceableConn {
	w := &silenceableConn{Conn: conn, written: make(chan []byte, 100)}
	go func() {
		for p := range w.written {
			if w.slow.Load() {
				time.Sleep(time.Millisecond)
			}
			_, _ = conn.Write(p)
		}
	}()
	return w
}

func (w *silenceableConn) Write(p []byte) (int, error) {
	if !w.silent.Load() {
		w.written <- bytes.Clone(p)
	}
	return len(p), nil
}

func (r *fakeUser) do(f func()) {
	r.manager.Mu.Lock()
	defer r.manager.Mu.UnlockAndRun()
	f()
}

func (r *fakeUser) record(text string) { r.do(func() { r.calls = append(r.calls, text) }) }

// takeCalls returns the callbacks recorded since the previous takeCalls.
func (r *fakeUser) takeCalls() (calls []string) {
	synctest.Wait()
	r.do(func() { calls, r.calls = r.calls, nil })
	return calls
}

func (r *fakeUser) HasEnded() bool                        { return false }
func (r *fakeUser) IsUnused() bool                        { return len(r.primary)+len(r.secondary) == 0 }
func (r *fakeUser) LeaveUnneeded()                        {}
func (r *fakeUser) Channels() (first, secondary []string) { return r.primary, r.secondary }
func (r *fakeUser) Interrupted(_ error, first bool)       { r.calls = append(r.calls, "interrupted") }
func (r *fakeUser) Opened(channel string) error           { r.record("opened " + channel); return nil }
func (r *fakeUser) Left(channel string)                   { r.record("left " + channel) }
func (r *fakeUser) OnMessage(channel, message string)     { r.record(channel + ": " + message) }
func (r *fakeUser) OnIdle()                               {}
func (r *fakeUser) OnRedirect(error)                      {}
func (r *fakeUser) Forbidden(*redis.PubSub, error)        {}
func (r *fakeUser) OnBusy(*redis.PubSub)                  {}
func (r *fakeUser) EnsurePublished(*redis.PubSub) (useful, _ bool) {
	r.checks++
	return !r.useless, false
}

func TestSubscriptionTracksWantedChannels(t *testing.T) {
	withSubscription(t, []string{"first"}, []string{"other"}, func(t *testing.T, r *fakeUser) {
		require.Equal(t, []string{"opened first", "opened other"}, r.takeCalls())
		r.server.Publish("other", "news")
		r.server.Publish("another", "is not asked for")
		require.Equal(t, []string{"other: news"}, r.takeCalls())

		r.do(func() { r.Change("another", true); r.Change("other", false) })
		require.ElementsMatch(t, []string{"opened another", "left other"}, r.takeCalls())
		require.Equal(t, 1, r.checks, "once for a connection")
	})
}

// A channel is wanted again before the server has confirmed that it was left. It counts as open once the last request
// is answered, even if the request to leave is refused, or lost with its connection.
func TestResubscribedChannelOpensAfterTheLastReply(t *testing.T) {
	withSubscription(t, []string{"first"}, nil, func(t *testing.T, r *fakeUser) {
		leaveAndJoin := func() {
			for _, subscribe := range []bool{false, true} {
				r.do(func() { r.Change("first", subscribe) })
				synctest.Wait()
			}
		}
		r.takeCalls()
		r.conn.slow.Store(true)
		leaveAndJoin()
		leaveAndJoin()
		time.Sleep(3 * time.Millisecond)
		require.Empty(t, r.takeCalls())
		time.Sleep(time.Millisecond)
		require.Equal(t, []string{"opened first"}, r.takeCalls())

		r.conn.silent.Store(true)
		leaveAndJoin()
		_ = r.conn.Close()
		time.Sleep(maxBackoff)
		require.Equal(t, []string{"interrupted", "opened first"}, r.takeCalls())

		r.server.Server().SetPreHook(func(c *server.Peer, command string, _ ...string) bool {
			if command == "UNSUBSCRIBE" {
				c.WriteError("MOVED 1 127.0.0.1:1")
			}
			return command == "UNSUBSCRIBE"
		})
		leaveAndJoin()
		require.Equal(t, []string{"opened first"}, r.takeCalls())
	})
}

func TestSecondaryChannelsAreSkippedIfCheckRejectsThem(t *testing.T) {
	withSubscription(t, []string{"first"}, nil, func(t *testing.T, r *fakeUser) {
		r.useless = true
		r.do(func() { r.Change("other", true) })
		require.Equal(t, []string{"opened first"}, r.takeCalls())
	})
}

// A failed connection is replaced, and the new one has all channels that are wanted by then.
func TestSubscriptionReconnects(t *testing.T) {
	withSubscription(t, []string{"first"}, []string{"other"}, func(t *testing.T, r *fakeUser) {
		r.takeCalls()
		r.do(func() { r.late = []string{"first after all"} })
		_ = r.conn.Close()
		time.Sleep(maxBackoff)
		calls := r.takeCalls()
		require.Equal(t, "interrupted", calls[0])
		require.Subset(t, calls, []string{"opened first after all", "opened other"})
		require.ElementsMatch(t, []string{"first after all", "other"}, r.server.PubSubChannels(""))
		require.Equal(t, 2, r.checks, "it may be another server")
	})
}

// A silent connection delivers nothing and reports no error. It is checked at once after a missed message, and
// otherwise after a period of silence.
func TestSilentConnectionIsDetected(t *testing.T) {
	for name, after := range map[string]time.Duration{"suspected": PongTimeout, "by itself": idleBeforePing + PongTimeout} {
		t.Run(name, func(t *testing.T) {
			withSubscription(t, []string{"first"}, nil, func(t *testing.T, r *fakeUser) {
				r.takeCalls()
				r.do(func() { r.conn.silent.Store(true) })
				if name == "suspected" {
					r.do(r.CheckConnection)
				}
				time.Sleep(after - time.Millisecond)
				require.Empty(t, r.takeCalls())
				time.Sleep(time.Millisecond + maxBackoff)
				require.Equal(t, []string{"interrupted", "opened first"}, r.takeCalls())
			})
		})
	}
}

func TestBusyServerGetsTimeToGreetAConnection(t *testing.T) {
	withSubscription(t, []string{"first"}, nil, func(t *testing.T, r *fakeUser) {
		for _, took := range []time.Duration{time.Millisecond, 500 * time.Millisecond} {
			time.Sleep(took)
			r.do(func() { r.opts.RTT.Observe(took, time.Now()) })
			limit, _ := r.connectTimeouts(0)
			require.Equal(t, max(connectTimeout, 4*took), limit)
		}
	})
}

func TestSubscriptionStopsWithoutChannels(t *testing.T) {
	withSubscription(t, []string{"first"}, nil, func(t *testing.T, r *fakeUser) {
		r.do(func() { r.primary = nil; r.Change("first", false) })
		time.Sleep(idleBeforePing + time.Second)
		r.do(func() { require.False(t, r.IsRunning()) })
		require.Equal(t, []string{"opened first", "interrupted"}, r.takeCalls())
	})
}

// Some services limit the arguments of a command.
func TestChannelsAreSubscribedToInChunks(t *testing.T) {
	withSubscription(t, []string{"first"}, nil, func(t *testing.T, r *fakeUser) {
		r.takeCalls()
		var most atomic.Int32
		r.server.Server().SetPreHook(func(_ *server.Peer, _ string, args ...string) bool {
			most.Store(max(most.Load(), int32(len(args))))
			return false
		})
		for _, subscribe := range []bool{true, false} {
			r.do(func() {
				for i := range 2*maxChannels + 1 {
					r.Change(strconv.Itoa(i), subscribe)
				}
			})
			require.Len(t, r.takeCalls(), 2*maxChannels+1)
			require.EqualValues(t, maxChannels, most.Load())
		}
	})
}
