package lock

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/ownvalue"
)

const (
	// maxLosses is how often a call may lose keys that it holds while it waits for others.
	maxLosses = 10

	// firstChunkAfterWait is the first portion of keys that is tried after a wait. What is tried beyond the next taken key is in
	// vain, so portions start small, and double up to maxChunk.
	firstChunkAfterWait = 64

	// rollbackTimeout is how long a call that has failed waits until its keys are released.
	rollbackTimeout = 100 * time.Millisecond
)

// acquireAll acquires all keys or none, and sets the result of Wait. It ends when the wait does, and Close waits for it.
func (l *Lock) acquireAll() {
	table := l.table
	defer table.Running.Done()
	mk := l.multiKey
	defer mk.cancel(nil)
	if d := l.Options.Wait; d > 0 {
		defer time.AfterFunc(d, func() {
			mk.end(errs.Causes(errs.ErrNotAcquired, fmt.Errorf("its turn did not come within %v", d)))
		}).Stop()
	}

	n, reason := l.acquireParts()
	if reason == nil {
		return
	}
	within, cancel := context.WithTimeout(context.Background(), rollbackTimeout)
	defer cancel()
	table.Mu.Lock()
	if mk.ctx.Err() != nil {
		var last error
		if n < len(mk.locks) {
			last = mk.locks[n].extras().failure
		}
		reason = mk.cancelCause(last)
	}
	released := table.releaseAll(mk.locks)
	table.ExitAndSend(within, rollbackTimeout)
	_ = table.awaitReleases(within, 0, released) // failures are logged, and the manager keeps trying

	table.Mu.Lock()
	defer table.Exit()
	if l.state == Waiting { // else Unlock was called
		l.Key = mk.keys[n]
		l.failMultiKey(reason)
	}
}

// acquireParts returns once all keys are held. If it fails, it returns the index of the missing key and the reason. The
// caller does not hold the mutex.
func (l *Lock) acquireParts() (missing int, reason error) {
	var loss error
	had := 0
	for losses, portion := 0, maxChunk; losses <= maxLosses; portion = firstChunkAfterWait {
		missing, reason = l.requestAll(portion)
		if reason == nil || l.Try {
			return missing, reason
		}
		if missing < had {
			losses++
			loss = reason
		}
		had = missing + 1
		lost, err := l.waitFor(missing)
		if err != nil {
			return missing, err
		}
		if lost != nil {
			losses++
			loss = lost
			had = 0 // this one is counted
		}
	}
	// The caller never held the lock, so the error must not match ErrLost.
	return missing, errs.Causes(errs.ErrNotAcquired, fmt.Errorf("%d times a key was lost during the wait for the others, the last time with: %v", maxLosses+1, loss))
}

// requestAll asks for all keys, beginning with a portion of the given size, and moves l to Held if it gets every one.
// Otherwise it returns the index of the first key that failed, and the reason. The caller does not hold the mutex.
func (l *Lock) requestAll(portion int) (n int, reason error) {
	table := l.table
	mk := l.multiKey
	table.Mu.Lock()
	held := mk.countLeadingHeld(time.Now())
	table.keepFirst(mk, held)
	table.Exit()
	for ; len(mk.keys)-len(mk.locks) > portion; portion = min(2*portion, maxChunk) {
		if n, reason = l.requestChunk(0, 0, portion); reason != nil {
			return n, reason
		}
	}
	from := 0
	for ; held-from > maxChunk; from += maxChunk {
		if n, reason = l.requestChunk(from, from+maxChunk, 0); reason != nil {
			return n, reason
		}
	}
	if n, reason = l.requestChunk(from, held, len(mk.keys)-len(mk.locks)); reason != nil {
		return n, reason
	}
	table.Mu.Lock()
	defer table.Exit()
	return l.holdAll()
}

// requestChunk extends the locks [from:to] and tries some more keys, in one round trip. If one fails, it returns its index and
// the reason. The caller does not hold the mutex.
func (l *Lock) requestChunk(from, to, more int) (n int, reason error) {
	table := l.table
	mk := l.multiKey
	secrets, err := drawSecrets(mk.ctx, more)
	if err != nil {
		return 0, err
	}
	table.Mu.Lock()
	if mk.ctx.Err() != nil {
		table.Exit()
		return mk.lastIndex(), mk.ctx.Err()
	}
	answers := table.extendAll(mk.locks[from:to], l.TTL)
	next := len(mk.locks)
	for i, secret := range secrets {
		l.addPart(mk.keys[next+i], true, secret)
	}
	table.Exit()

	for i, answer := range answers {
		if err := mk.locks[from+i].awaitAnswer(mk.ctx, answer); err != nil {
			return from + i, err
		}
	}
	for n = next; n < len(mk.locks); n++ {
		if err := mk.locks[n].Wait().Err; err != nil {
			return n, errors.Unwrap(err) // without call and key
		}
	}
	return n, nil
}

// waitFor releases the locks from index n on, and waits until key n is held. If an earlier key is lost first, it
// returns the cause as lost. The caller does not hold the mutex.
func (l *Lock) waitFor(n int) (lost, reason error) {
	table := l.table
	mk := l.multiKey
	secrets, err := drawSecrets(mk.ctx, 1)
	if err != nil {
		return nil, err
	}
	lastTry := l.lastTryAt(mk.ctx)
	table.Mu.Lock()
	if mk.ctx.Err() != nil {
		table.Exit()
		return nil, mk.ctx.Err()
	}
	if tried := mk.locks[n]; tried.couldNotConnect() && tried.Token == 0 && tried.state != Held {
		table.Exit()
		return nil, tried.reason // connecting again would exceed the call's time limit
	}
	table.keepFirst(mk, n)
	next := l.addPart(mk.keys[n], false, secrets[0])
	next.pollAt(lastTry)
	table.Exit()
	for {
		select {
		case <-next.Settled():
			return nil, errors.Unwrap(next.Wait().Err)
		case <-mk.lost:
			table.Mu.Lock()
			if held := mk.countLeadingHeld(time.Now()); held < n {
				lost = mk.locks[held].reason
			}
			table.Exit()
			if lost != nil {
				return lost, nil
			}
		}
	}
}

// drawSecrets makes the secrets of n locks. It is called without the mutex.
func drawSecrets(ctx context.Context, n int) ([]ownvalue.Secret, error) {
	secrets := make([]ownvalue.Secret, n)
	for i := range secrets {
		var err error
		if secrets[i], err = ownvalue.Draw(ctx); err != nil {
			return nil, err
		}
	}
	return secrets, nil
}

// addPart starts to acquire the next key. Its lock is renewed until all keys are held.
func (l *Lock) addPart(key string, try bool, secret ownvalue.Secret) *Lock {
	table := l.table
	mk := l.multiKey
	p := new(Lock)
	table.prepare(mk.ctx, p, l.verb, key, l.TTL)
	p.counters = table.countersOf(mk.classes[key])
	p.part, p.Try, p.hasDeadline = true, try, l.hasDeadline
	p.Options = &LockOptions{ttl: p.TTL, Renew: true, MaxHold: math.MaxInt64}
	p.session = mk.session
	w := &endHook{lock: p, end: func(error) { l.partEnded(p) }}
	w.add()
	table.begin(p, secret, mk.parentScope, nil)
	mk.locks = append(mk.locks, p)
	return p
}

// holdAll moves a lock of several keys from Waiting to Held, unless a key is lost or the keys are no longer wanted. Its
// results are those of requestAll.
func (l *Lock) holdAll() (n int, reason error) {
	mk, now := l.multiKey, time.Now()
	if n := mk.countLeadingHeld(now); n < len(mk.keys) {
		return n, mk.locks[n].reason
	}
	if mk.ctx.Err() != nil {
		return mk.lastIndex(), mk.ctx.Err()
	}
	l.holdMultiKey(now)
	return len(mk.keys), nil
}

// keepFirst keeps the first n locks and releases the rest, as releaseAll does.
func (table *Table) keepFirst(mk *multiKey, n int) {
	table.releaseAll(mk.locks[n:])
	mk.locks = mk.locks[:n]
}

// partEnded handles the end of the lock on one key. If that lock was lost, so is the whole.
func (l *Lock) partEnded(p *Lock) {
	switch {
	case p.state != Lost:
	case l.state == Waiting:
		select {
		case l.multiKey.lost <- struct{}{}:
		default:
		}
	case l.state == Held:
		l.loseMultiKey(p)
	}
}

// countLeadingHeld returns how many locks are held in a row, from the first on.
func (mk *multiKey) countLeadingHeld(now time.Time) int {
	mk.checkLeases(now)
	if n := slices.IndexFunc(mk.locks, func(p *Lock) bool { return p.state != Held }); n >= 0 {
		return n
	}
	return len(mk.locks)
}
