package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/testsupport/inside"
	"github.com/redislock/redislock/test/integration/harness"
)

func TestAnotherProcessResumesALock(t *testing.T) {
	harness.SkipIfShort(t)
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		l := harness.Acquire(t, b.Manager, "key", 10*time.Second, redislock.WithAutoRenew(time.Hour))
		waiting := other.Manager.Lock(ctx, "key", 10*time.Second)
		handle := l.Handle()
		require.NoError(t, l.Detach())
		require.Equal(t, handle, l.Handle())
		require.True(t, harness.IsClosed(l.Done()))
		require.ErrorIs(t, l.Err(), redislock.ErrReleased)
		require.ErrorIs(t, l.Unlock(), redislock.ErrNotHeld)
		require.ErrorIs(t, l.Detach(), redislock.ErrNotHeld)
		value, _ := b.Server.Get("key")
		require.Equal(t, l.Value(), value)

		time.Sleep(9 * time.Second)
		next, err := other.Manager.Resume(ctx, handle, 10*time.Second, redislock.WithAutoRenew(time.Hour))
		require.NoError(t, err)
		require.Greater(t, next.Token(), l.Token())
		require.NotEqual(t, l.Value(), next.Value())
		require.Equal(t, 10*time.Second, b.Server.TTL("key"))
		for _, m := range []*redislock.LockManager{b.Manager, other.Manager} {
			_, err := m.Resume(ctx, handle, time.Hour)
			require.ErrorIs(t, err, redislock.ErrNotHeld, "a handle is good for one")
		}
		time.Sleep(time.Minute)
		require.NoError(t, next.Err())
		require.Zero(t, waiting.ValidUntil())
		require.NoError(t, next.Unlock())
		harness.Serve(t, waiting)
	})
}

func TestDetachedLockIsNoLongerRenewed(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", 10*time.Second, redislock.WithAutoRenew(time.Hour))
		time.Sleep(time.Minute)
		require.NoError(t, l.Detach())
		time.Sleep(10 * time.Second)
		require.False(t, b.Server.Exists("key"))
		_, err := b.Manager.Resume(ctx, l.Handle(), time.Second)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.False(t, b.Server.Exists("key"), "it was acquired anew")
	})
}

// Whoever goes on with a lock that was not detached takes it away.
func TestResumeTakesOverFromAHolderThatDidNotDetach(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute, redislock.WithAutoRenew(time.Hour))
		next, err := b.Another(t).Manager.Resume(ctx, l.Handle(), time.Second)
		require.NoError(t, err)
		require.Equal(t, time.Minute, b.Server.TTL("key"), "the lease was shortened")
		<-l.Done()
		harness.RequireLost(t, l)
		require.Empty(t, l.Handle())
		synctest.Wait()
		require.NoError(t, next.Extend(ctx, time.Minute), "released by the one before")
		require.NoError(t, next.Unlock())
	})
}

func TestRecordOfAUsedHandleExpires(t *testing.T) {
	for lease, kept := range map[time.Duration]time.Duration{10 * time.Second: 70 * time.Second, 24 * time.Hour: time.Hour} {
		harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
			l := harness.Acquire(t, b.Manager, "key", lease)
			require.NoError(t, l.Detach())
			next, err := b.Manager.Resume(ctx, l.Handle(), 5*time.Minute)
			require.NoError(t, err)
			require.NoError(t, next.Unlock())
			records := b.Client.Keys(ctx, "redislock:resumed:*").Val()
			require.Len(t, records, 1)
			require.NotContains(t, records[0], l.Value())
			require.Equal(t, kept, b.Server.TTL(records[0]))
		})
	}
}

func TestResumeRecognizesItsLockAfterALostReply(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		require.NoError(t, harness.Acquire(t, other.Manager, "another", time.Minute).Unlock())
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		require.NoError(t, l.Detach())
		other.LinesLeft.Store(1)
		time.AfterFunc(100*time.Millisecond, func() { other.Frozen.Store(false) })
		next, err := other.Manager.Resume(ctx, l.Handle(), time.Minute)
		require.NoError(t, err)
		require.Greater(t, next.Token(), l.Token())
		require.NoError(t, next.Unlock())
		require.False(t, b.Server.Exists("key"))
	})
}

// The caller has no lock, and nobody else can have it by the handle any more.
func TestCancelledResumeLeavesNothingHeld(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		require.NoError(t, harness.Acquire(t, other.Manager, "another", time.Minute).Unlock())
		l := harness.Acquire(t, b.Manager, "key", time.Hour)
		require.NoError(t, l.Detach())
		synctest.Wait() // or the line may be that of another reply
		other.LinesLeft.Store(1)
		soon, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		_, err := other.Manager.Resume(soon, l.Handle(), time.Hour)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.True(t, b.Server.Exists("key"))
		other.Frozen.Store(false)
		time.Sleep(time.Minute)
		require.False(t, b.Server.Exists("key"))
	})
}

// The message by which the lock was granted comes once more: by way of a replica, say.
func TestDetachedLockIsNotReleased(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		other := b.Another(t)
		first := harness.Acquire(t, b.Manager, "key", time.Minute)
		l := other.Manager.Lock(ctx, "key", time.Minute)
		synctest.Wait()
		require.NoError(t, first.Unlock())
		require.NoError(t, l.Wait().Err)
		granted := time.Now()
		require.NoError(t, l.Detach())
		message := fmt.Sprintf("%d %d %d %s 3 key%s", l.Token(), granted.Unix(), granted.Nanosecond()/1000,
			strings.Split(l.Value(), ".")[1], l.Value())
		require.NoError(t, b.Client.Publish(ctx, protocol.GrantChannel+inside.Of(other.Manager).ID(), message).Err())
		synctest.Wait()
		value, _ := b.Server.Get("key")
		require.Equal(t, l.Value(), value)
		require.NoError(t, other.Manager.Close())
		require.True(t, inside.Of(other.Manager).Idle())
		value, _ = b.Server.Get("key")
		require.Equal(t, l.Value(), value)
	})
}

// A request for the lock that was sent a second time is answered after Detach.
func TestLateReplyDoesNotReleaseADetachedLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		require.NoError(t, harness.Acquire(t, b.Manager, "another", time.Minute).Unlock())
		answer := loseNext(b)
		l := harness.Acquire(t, b.Manager, "key", time.Minute) // by the second request
		require.NoError(t, l.Detach())
		close(answer)
		synctest.Wait()
		value, _ := b.Server.Get("key")
		require.Equal(t, l.Value(), value)
	})
}

func TestResumeArguments(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		l := harness.Acquire(t, b.Manager, "key", time.Minute)
		b.Own = []redislock.Option{redislock.WithPrefix("app:")}
		foreign := b.Another(t).Manager
		ofLibrary := protocol.Handle{Name: protocol.FenceKey, Value: "1"}.String()
		for text, call := range map[string]func() (*redislock.Lock, error){
			"empty":               func() (*redislock.Lock, error) { return b.Manager.Resume(ctx, "", time.Minute) },
			"not a lock handle":   func() (*redislock.Lock, error) { return b.Manager.Resume(ctx, l.Value(), time.Minute) },
			`has "app:"`:          func() (*redislock.Lock, error) { return foreign.Resume(ctx, l.Handle(), time.Minute) },
			"ttl":                 func() (*redislock.Lock, error) { return b.Manager.Resume(ctx, l.Handle(), 0) },
			"belong to the libra": func() (*redislock.Lock, error) { return b.Manager.Resume(ctx, ofLibrary, time.Minute) },
			"WithValue": func() (*redislock.Lock, error) {
				return b.Manager.Resume(ctx, l.Handle(), time.Minute, redislock.WithValue("mine"))
			},
			"WithWaitTimeout": func() (*redislock.Lock, error) {
				return b.Manager.Resume(ctx, l.Handle(), time.Minute, redislock.WithWaitTimeout(time.Second))
			},
		} {
			_, err := call()
			require.ErrorIs(t, err, redislock.ErrInvalidArgument)
			require.ErrorContains(t, err, text)
			require.NotContains(t, err.Error(), l.Value())
		}
		require.NoError(t, l.Unlock())
		require.Empty(t, l.Handle())

		chosen := harness.Acquire(t, b.Manager, "key", time.Minute, redislock.WithValue("mine"))
		require.Empty(t, chosen.Handle())
		require.NoError(t, chosen.Unlock())

		var none *redislock.Lock
		require.Empty(t, none.Handle())
		require.ErrorIs(t, none.Detach(), redislock.ErrNotHeld)
	})
}

// A function that Do runs may hand its lock over to another process.
func TestDetachWithinDo(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		failure := errors.New("failure")
		for _, want := range []error{nil, failure} {
			var handle string
			err := b.Manager.Do(ctx, "key", time.Minute, func(ctx context.Context) error {
				handle = redislock.FromContext(ctx).Handle()
				return errors.Join(want, redislock.FromContext(ctx).Detach())
			})
			require.ErrorIs(t, err, want)
			next, err := b.Manager.Resume(ctx, handle, time.Minute)
			require.NoError(t, err)
			require.NoError(t, next.Unlock())
		}
	})
}

// A handle is of the lock that was asked for it, and not of those who would have had the key by the same value.
func TestHandleDoesNotResumeALaterHoldersLock(t *testing.T) {
	harness.InBubble(t, func(t *testing.T, b *harness.Bubble) {
		waiting := b.LocalHandover(t)
		handle := waiting[0].Handle()
		require.NoError(t, waiting[0].Unlock())
		require.NoError(t, waiting[1].Wait().Err)
		_, err := b.Another(t).Manager.Resume(ctx, handle, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		for _, l := range waiting[1:] {
			harness.Serve(t, l)
		}
	})
}
