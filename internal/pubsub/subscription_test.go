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

// A reader is a User that wants some channels, and notes all that it is told.
type reader struct {
	Subscription
	server  *miniredis.Miniredis
	manager base.Base

	// Guarded by the mutex.
	first, others []string
	conn          *wire // the last
	wires         []*wire
	said          []string
	inVain        bool     // nothing is to be learnt on the other channels
	late          []string // what comes first, from the next connection on, once that is being made
	checks        int
}

// read runs a test that listens to some channels in fake time.
func read(t *testing.T, first, others []string, test func(t *testing.T, r *reader)) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{server: miniredis.NewMiniRedis(), first: first, others: others}
		client := redis.NewClient(&redis.Options{
			Addr:                     "127.0.0.1:2", // is not dialed; a name would be looked up
			Dialer:                   r.dial,
			MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
		})
		require.NoError(t, r.manager.Init(nil))
		r.Init(&r.manager, Options{RTT: new(pipeline.RoundTrip), Client: client, PrimaryPrefix: "first", NeedsPrimary: true}, r)
		defer func() { // also after a failure, as goroutines that are left are a panic
			r.do(func() { r.manager.Reach(base.Closed) })
			r.manager.EndQuit()
			r.Close()
			r.manager.Running.Wait()
			_ = client.Close()
			time.Sleep(time.Minute) // for goroutines of the client that end by and by
			synctest.Wait()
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

func (r *reader) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	if ctx.Err() != nil { // see Once
		return nil, ctx.Err()
	}
	r.manager.Mu.Lock()
	defer r.manager.Mu.Unlock()
	conn, err := r.server.Dial()
	if err != nil {
		return nil, err
	}
	r.conn = newWire(conn)
	r.wires = append(r.wires, r.conn)
	if r.late != nil {
		r.first = r.late
	}
	return r.conn, nil
}

// A wire discards writes once it is silent. It has a buffer, like a socket and unlike the pipes of miniredis, so that a
// write does not block while the server is writing.
type wire struct {
	net.Conn
	written chan []byte
	silent  atomic.Bool
	slow    atomic.Bool // each write takes a millisecond to arrive
}

func newWire(conn net.Conn) *wire {
	w := &wire{Conn: conn, written: make(chan []byte, 100)}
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

func (w *wire) Write(p []byte) (int, error) {
	if !w.silent.Load() {
		w.written <- bytes.Clone(p)
	}
	return len(p), nil
}

func (r *reader) do(f func()) {
	r.manager.Mu.Lock()
	defer r.manager.Mu.Exit()
	f()
}

func (r *reader) says(text string) { r.do(func() { r.said = append(r.said, text) }) }

// sinceThen returns what was said since it was last called.
func (r *reader) sinceThen() (said []string) {
	synctest.Wait()
	r.do(func() { said, r.said = r.said, nil })
	return said
}

func (r *reader) HasEnded() bool                       { return false }
func (r *reader) IsUnused() bool                       { return len(r.first)+len(r.others) == 0 }
func (r *reader) LeaveUnneeded()                       {}
func (r *reader) Channels() (first, others []string)   { return r.first, r.others }
func (r *reader) Interrupted(_ error, first bool)      { r.said = append(r.said, "interrupted") }
func (r *reader) Opened(channel string) error          { r.says("opened " + channel); return nil }
func (r *reader) Left(channel string)                  { r.says("left " + channel) }
func (r *reader) OnMessage(channel, message string)    { r.says(channel + ": " + message) }
func (r *reader) OnIdle()                              {}
func (r *reader) OnRedirect(error)                     {}
func (r *reader) Forbidden(*redis.PubSub, error)       {}
func (r *reader) OnBusy(*redis.PubSub)                 {}
func (r *reader) Check(*redis.PubSub) (useful, _ bool) { r.checks++; return !r.inVain, false }

func TestSubscriptionHasTheChannelsThatAreWanted(t *testing.T) {
	read(t, []string{"first"}, []string{"other"}, func(t *testing.T, r *reader) {
		require.Equal(t, []string{"opened first", "opened other"}, r.sinceThen())
		r.server.Publish("other", "news")
		r.server.Publish("another", "is not asked for")
		require.Equal(t, []string{"other: news"}, r.sinceThen())

		r.do(func() { r.Change("another", true); r.Change("other", false) })
		require.ElementsMatch(t, []string{"opened another", "left other"}, r.sinceThen())
		require.Equal(t, 1, r.checks, "once for a connection")
	})
}

// A channel is wanted again before the server has confirmed that it was left. It counts as open once the last request is
// answered: also where the request to leave is refused, or lost with its connection.
func TestChannelThatIsLeftAndWantedAgain(t *testing.T) {
	read(t, []string{"first"}, nil, func(t *testing.T, r *reader) {
		leaveAndJoin := func() {
			for _, subscribe := range []bool{false, true} {
				r.do(func() { r.Change("first", subscribe) })
				synctest.Wait()
			}
		}
		r.sinceThen()
		r.conn.slow.Store(true)
		leaveAndJoin()
		leaveAndJoin()
		time.Sleep(3 * time.Millisecond)
		require.Empty(t, r.sinceThen())
		time.Sleep(time.Millisecond)
		require.Equal(t, []string{"opened first"}, r.sinceThen())

		r.conn.silent.Store(true)
		leaveAndJoin()
		_ = r.conn.Close()
		time.Sleep(maxBackoff)
		require.Equal(t, []string{"interrupted", "opened first"}, r.sinceThen())

		r.server.Server().SetPreHook(func(c *server.Peer, command string, _ ...string) bool {
			if command == "UNSUBSCRIBE" {
				c.WriteError("MOVED 1 127.0.0.1:1")
			}
			return command == "UNSUBSCRIBE"
		})
		leaveAndJoin()
		require.Equal(t, []string{"opened first"}, r.sinceThen())
	})
}

func TestSubscriptionAsksForNothingInVain(t *testing.T) {
	read(t, []string{"first"}, nil, func(t *testing.T, r *reader) {
		r.inVain = true
		r.do(func() { r.Change("other", true) })
		require.Equal(t, []string{"opened first"}, r.sinceThen())
	})
}

// A failed connection is replaced, and the new one has all channels that are wanted by then.
func TestSubscriptionComesBack(t *testing.T) {
	read(t, []string{"first"}, []string{"other"}, func(t *testing.T, r *reader) {
		r.sinceThen()
		r.do(func() { r.late = []string{"first after all"} })
		_ = r.conn.Close()
		time.Sleep(maxBackoff)
		said := r.sinceThen()
		require.Equal(t, "interrupted", said[0])
		require.Subset(t, said, []string{"opened first after all", "opened other"})
		require.ElementsMatch(t, []string{"first after all", "other"}, r.server.PubSubChannels(""))
		require.Equal(t, 2, r.checks, "it may be another server")
	})
}

// A silent connection delivers nothing and reports no error. It is checked at once after a missed message, and
// otherwise after a period of silence.
func TestSubscriptionThatHasGoneSilentIsNoticed(t *testing.T) {
	for name, after := range map[string]time.Duration{"suspected": PongTimeout, "by itself": idleBeforePing + PongTimeout} {
		t.Run(name, func(t *testing.T) {
			read(t, []string{"first"}, nil, func(t *testing.T, r *reader) {
				r.sinceThen()
				r.do(func() { r.conn.silent.Store(true) })
				if name == "suspected" {
					r.do(r.CheckConnection)
				}
				time.Sleep(after - time.Millisecond)
				require.Empty(t, r.sinceThen())
				time.Sleep(time.Millisecond + maxBackoff)
				require.Equal(t, []string{"interrupted", "opened first"}, r.sinceThen())
			})
		})
	}
}

func TestSubscriptionEndsWhereNothingIsWanted(t *testing.T) {
	read(t, []string{"first"}, nil, func(t *testing.T, r *reader) {
		r.do(func() { r.first = nil; r.Change("first", false) })
		time.Sleep(idleBeforePing + time.Second)
		r.do(func() { require.False(t, r.IsRunning()) })
		require.Equal(t, []string{"opened first", "interrupted"}, r.sinceThen())
	})
}

// Some services limit the arguments of a command.
func TestChannelsAreSubscribedToInChunks(t *testing.T) {
	read(t, []string{"first"}, nil, func(t *testing.T, r *reader) {
		r.sinceThen()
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
			require.Len(t, r.sinceThen(), 2*maxChannels+1)
			require.EqualValues(t, maxChannels, most.Load())
		}
	})
}
