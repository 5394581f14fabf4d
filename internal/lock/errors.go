package lock

import (
	"errors"
	"fmt"
)

var (
	errLeaseEnded = errors.New("the lease ran out")
	errMaxHold    = errors.New("the lease ran out: auto-renewal ended after the longest hold allowed")
	errGoesOn     = errors.New("not confirmed yet: the manager goes on until the lease ends")
	errResumed    = errors.New("another process has resumed it, or its lease has ended")
)

// What callers are told has types of the public package, which sets these functions as the program begins: it cannot be
// named here.
var (
	// NewError returns the error of a call for a key; which is empty where none is concerned.
	NewError = func(call, key string, reason error) error { return fmt.Errorf("%s %q: %w", call, key, reason) }
)

// The calls of the public package, as its errors name them.
const (
	CallLock       = "lock"
	CallAcquire    = "acquire"
	CallTryLock    = "trylock"
	CallDo         = "do"
	CallTryDo      = "trydo"
	CallOnce       = "once"
	CallResume     = "resume"
	CallDetach     = "detach"
	CallLockAll    = "lockall"
	CallDoAll      = "doall"
	CallRLock      = "rlock"
	CallTryRLock   = "tryrlock"
	CallRDo        = "rdo"
	CallSetLimit   = "setlimit"
	CallDowngrade  = "downgrade"
	CallTryUpgrade = "tryupgrade"
	CallTryAcquire = "tryacquire"
	CallUnlock     = "unlock"
	CallRelease    = "release"
	CallExtend     = "extend"
	CallNew        = "new"
	CallClose      = "close"
	CallShutdown   = "shutdown"
	CallBreak      = "break"
	CallInspect    = "inspect"
	CallLocks      = "locks"
	CallLead       = "lead"
	CallLeader     = "leader"
	CallLeaders    = "leaders"
)

// tries tells the calls that never wait for their turn.
func tries(call string) bool {
	switch call {
	case CallTryLock, CallTryDo, CallTryRLock, CallTryAcquire, CallResume:
		return true
	}
	return false
}
