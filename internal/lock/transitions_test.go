package lock

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
)

func runWithFake(t *testing.T, name string, test func(t *testing.T, p *fakeBackend)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, newFakeBackend(t)) }) })
}

// held returns a lock that was just granted, for a minute and with the token 7.
func (p *fakeBackend) held(opts ...LockOption) *Lock {
	l := startLock(p.Table, "key", time.Minute, opts...)
	p.runLocked(func() { l.Hold(7, time.Now().Add(time.Minute), time.Now()) })
	return l
}

// startCall runs a call until it blocks, and returns the channel that receives its result.
func startCall(call func() error) chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	synctest.Wait()
	return result
}

func TestEveryFailedWaitReleasesItsLease(t *testing.T) {
	broken := errors.New("client closed")
	for want, end := range map[error]func(p *fakeBackend, l *Lock, cancel func()){
		context.Canceled:    func(_ *fakeBackend, _ *Lock, cancel func()) { cancel() },
		errs.ErrReleased:    func(_ *fakeBackend, l *Lock, _ func()) { _ = l.Unlock() },
		errs.ErrClosed:      func(p *fakeBackend, _ *Lock, _ func()) { _ = p.Close() },
		errs.ErrNotAcquired: func(*fakeBackend, *Lock, func()) { time.Sleep(time.Hour) },
		broken:              func(p *fakeBackend, _ *Lock, _ func()) { p.runLocked(func() { p.FailAll(broken) }) },
	} {
		runWithFake(t, want.Error(), func(t *testing.T, p *fakeBackend) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			l := new(Lock)
			p.Start(ctx, l, CallLock, "key", time.Minute, []LockOption{func(o *LockOptions) error { o.Wait = time.Hour; return nil }})
			end(p, l, cancel)
			require.ErrorIs(t, l.Wait().Err, want)
			<-l.Done()
			require.Equal(t, []string{"release"}, p.requests())
			require.Zero(t, p.line.Length)
			require.Equal(t, Counts{Failed: 1}, p.Stats().Counts)
		})
	}
}

func TestCallsTimeOutIfTheBackendDoesNotAnswer(t *testing.T) {
	runWithFake(t, "Unlock is answered", func(t *testing.T, p *fakeBackend) {
		l := p.held()
		unlocked := startCall(l.Unlock)
		require.ErrorIs(t, l.Err(), errs.ErrReleased)
		require.Empty(t, unlocked)
		p.runLocked(l.Forget)
		require.NoError(t, <-unlocked)
		require.ErrorIs(t, l.Unlock(), errs.ErrNotHeld)
		require.Equal(t, []string{"release"}, p.requests())
	})
	for name, c := range map[string]struct {
		bound time.Duration
		call  func(p *fakeBackend) error
	}{
		"Unlock": {UnlockTimeout, func(p *fakeBackend) error { return p.held().Unlock() }},
		"Extend": {extendTimeout, func(p *fakeBackend) error { return p.held().Extend(context.Background(), time.Hour) }},
		"TryLock": {TryTimeout, func(p *fakeBackend) error {
			l := new(Lock)
			p.Start(context.Background(), l, CallTryLock, "key", time.Minute, nil)
			return l.Wait().Err
		}},
	} {
		runWithFake(t, name+" is not answered", func(t *testing.T, p *fakeBackend) {
			began := time.Now()
			require.ErrorIs(t, c.call(p), errs.ErrNoAnswer)
			require.Equal(t, c.bound, time.Since(began))
		})
	}
}

func TestLeaseIsLostAtExpiryUnlessExtended(t *testing.T) {
	renewed := func(o *LockOptions) error { o.Renew, o.MaxHold = true, time.Hour; return nil }
	runWithFake(t, "expiry is signalled early, even while a renewal is in flight", func(t *testing.T, p *fakeBackend) {
		l := p.held(renewed)
		<-l.Done()
		require.Equal(t, 5*time.Millisecond, time.Until(l.View().ValidUntil))
		require.ErrorIs(t, l.Err(), errs.ErrLost)
		require.Equal(t, []string{"extend"}, p.requests())
	})
	runWithFake(t, "an extension counts from when it was sent", func(t *testing.T, p *fakeBackend) {
		l, sent := p.held(), time.Now()
		extended := startCall(func() error { return l.Extend(t.Context(), time.Hour) })
		time.Sleep(time.Second)
		p.runLocked(func() { l.ExtensionEnded(p.extension, sent, time.Hour.Milliseconds(), nil, time.Now()) })
		require.NoError(t, <-extended)
		require.Equal(t, time.Hour-p.Drift(time.Hour), l.View().ValidUntil.Sub(sent))
	})
	runWithFake(t, "a renewal that finds another owner loses the lock", func(t *testing.T, p *fakeBackend) {
		l := p.held(renewed)
		time.Sleep(time.Minute / RenewalsPerTTL)
		require.Equal(t, []string{"extend"}, p.requests())
		p.runLocked(func() { l.ExtensionEnded(Extension{IsRenewal: true}, time.Now(), -1, nil, time.Now()) })
		require.ErrorIs(t, l.Err(), errs.ErrTakenAway)
		time.Sleep(time.Hour)
		require.Empty(t, p.requests())
	})
}

func TestReentryKeepsTheLeaseAfterTheOuterUnlock(t *testing.T) {
	runWithFake(t, "re-entry", func(t *testing.T, p *fakeBackend) {
		outer, inner := p.held(), new(Lock)
		ctx, cancel := outer.Context(t.Context(), nil)
		defer cancel()
		p.Start(ctx, inner, CallLock, "key", time.Second, []LockOption{func(o *LockOptions) error { o.Reenters = true; return nil }})
		require.EqualValues(t, 7, inner.Wait().Token)
		require.NoError(t, outer.Unlock())
		require.NoError(t, inner.Err())
		require.Empty(t, p.requests())

		unlocked := startCall(inner.Unlock)
		require.Equal(t, []string{"release"}, p.requests())
		p.runLocked(outer.Forget)
		require.NoError(t, <-unlocked)
	})
}
