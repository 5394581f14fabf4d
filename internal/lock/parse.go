package lock

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/clock"
	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/mode"
)

// Parse validates the arguments of one acquisition. It returns options even if it returns an error.
func (table *Table) Parse(ctx context.Context, call, name string, ttl time.Duration, opts []LockOption) (*LockOptions, error) {
	if err := table.CheckKey(ctx, name); err != nil {
		return &noOptions, err
	}
	if err := table.checkTTL(ttl); err != nil || len(opts) == 0 {
		return &noOptions, err
	}
	o := &LockOptions{ttl: ttl.Truncate(time.Millisecond)}
	if err := table.applyOptions(call, ttl, opts, o); err != nil || !o.Renew {
		return o, err
	}
	// Auto-renewed locks live long, and most have the same options as the previous one. Sharing the options saves an
	// eighth of a held lock's memory: see the benchmark renew/100000.
	if last := table.lastOptions.Load(); last != nil && last.equal(o) {
		return last, nil
	}
	table.lastOptions.Store(o)
	return o, nil
}

func (table *Table) applyOptions(call string, ttl time.Duration, opts []LockOption, o *LockOptions) error {
	for _, opt := range opts {
		if opt == nil {
			return errs.Invalid("a lock option is nil")
		}
		if err := opt(o); err != nil {
			return err
		}
	}
	if size := max(len(o.Value), len(o.Resumes)); size > MaxKey {
		return TooLongError("owner value", size)
	}
	o.Value, o.Steals, o.Proclaim = strings.Clone(o.Value), strings.Clone(o.Steals), strings.Clone(o.Proclaim) // see KeyOf
	if err := cmp.Or(
		o.checkHoldTimes(ttl, &table.Opts), o.checkSharing(call), o.checkWait(call), o.checkLinger(call, ttl),
		o.checkNote(), o.checkSteal(call), o.checkReentry(call), o.checkLeading(call), o.checkYield(call), o.checkTrusted(call),
	); err != nil {
		return err
	}
	return table.backend.Validate(ttl, o)
}

// CheckKey refuses a nil context, and a key that is empty, too long or reserved.
func (table *Table) CheckKey(ctx context.Context, name string) error {
	switch {
	case ctx == nil:
		return errs.Invalid("context is nil")
	case name == "":
		return errs.Invalid("key is empty")
	case len(table.Opts.Prefix)+len(name) > MaxKey:
		return TooLongError("key with its prefix", len(table.Opts.Prefix)+len(name))
	case strings.HasPrefix(table.Opts.Prefix+name, table.traits.Reserved):
		return errs.Invalid("keys that begin with %q belong to the library", table.traits.Reserved)
	}
	return nil
}

func (table *Table) checkTTL(ttl time.Duration) error {
	switch {
	case ttl < time.Millisecond:
		return errs.Invalid("ttl is %v: want 1ms or more", ttl)
	case ttl > clock.MaxTTL:
		return errs.Invalid("ttl is %v: want 100 years or less", ttl)
	case table.Opts.WithinGuard(ttl) < ttl:
		return errs.Invalid("ttl is %v: the restart guard is for %v or less", ttl, table.Opts.Guard)
	}
	return table.backend.Validate(ttl, &noOptions)
}

func (o *LockOptions) checkHoldTimes(ttl time.Duration, manager *Options) error {
	switch {
	case o.Renew && o.MaxHold < o.MinHold:
		return errs.Invalid("auto-renew: max hold %v is below the min hold %v", o.MaxHold, o.MinHold)
	case manager.WithinGuard(o.MinHold) < o.MinHold:
		return errs.Invalid("min hold is %v: the restart guard is for %v or less", o.MinHold, manager.Guard)
	case o.Renew && o.MaxHold < ttl:
		return errs.Invalid("auto-renew: max hold %v is below the ttl %v", o.MaxHold, ttl)
	case o.LossMargin > ttl/3:
		return errs.Invalid("WithLossMargin: %v is more than a third of the ttl %v", o.LossMargin, ttl)
	}
	return nil
}

func (o *LockOptions) checkSharing(call string) error {
	switch {
	case o.Share == nil:
	case o.Value != "":
		return errs.Invalid("WithValue: not supported by %s, which shares the key with others", call)
	case o.MinHold > 0:
		return errs.Invalid("WithMinHold: not supported by %s, which shares the key with others", call)
	}
	return nil
}

func (o *LockOptions) checkWait(call string) error {
	if o.Wait > 0 && isTryCall(call) {
		return errs.Invalid("WithWaitTimeout: %s does not wait", call)
	}
	return nil
}

func (o *LockOptions) checkYield(call string) error {
	if o.Yield && !isMultiKeyCall(call) {
		return errs.Invalid("WithYield: only for several keys, not for %s", call)
	}
	return nil
}

func (o *LockOptions) checkTrusted(call string) error {
	if o.Trusted && call != CallDo && call != CallTryDo && call != CallRDo && call != CallDoAll {
		return errs.Invalid("WithTrustedResult: only for Do and its relatives, not for %s", call)
	}
	return nil
}

func isMultiKeyCall(call string) bool {
	return call == CallLockAll || call == CallTryLockAll || call == CallDoAll
}

func (o *LockOptions) checkSteal(call string) error {
	switch {
	case o.Steals == "":
	case !slices.Contains([]string{CallLock, CallAcquire, CallDo, CallTryLock, CallTryDo}, call):
		return errs.Invalid("WithSteal: not supported by %s", call)
	case o.Share != nil:
		return errs.Invalid("WithSteal: only for exclusive locks")
	case o.Value != "":
		return errs.Invalid("WithSteal: cannot be combined with WithValue")
	}
	return nil
}

func (o *LockOptions) checkReentry(call string) error {
	switch {
	case !o.Reenters:
	case o.Share != nil && o.Share.Mode != mode.Shared:
		return errs.Invalid("WithReentry: not supported for permits")
	case isMultiKeyCall(call), call == CallLead, call == CallResume:
		return errs.Invalid("WithReentry: not supported by %s", call)
	case o.Value != "", o.MinHold > 0, o.Note != nil:
		return errs.Invalid("WithReentry: cannot be combined with WithValue, WithMinHold or WithNote")
	case o.LossMargin > 0: // the lease is renewed in time for the margin of the outer lock only
		return errs.Invalid("WithReentry: cannot be combined with WithLossMargin: give that to the outer lock")
	}
	return nil
}

// checkLeading refuses a leader's options on other calls, and options that a leader cannot use.
func (o *LockOptions) checkLeading(call string) error {
	switch {
	case call != CallLead && o.Proclaim != "":
		return errs.Invalid("WithProclaim: only for Lead and Elector, not for %s", call)
	case call != CallLead:
		return nil
	case o.Value != "":
		return errs.Invalid("WithValue: not supported for a leader: use WithProclaim to publish a value")
	case o.Wait > 0:
		return errs.Invalid("WithWaitTimeout: not supported by lead, which waits until its context ends")
	}
	return nil
}

// checkNote refuses a note on a lock with a chosen owner value. Other locks may use the same value, so the note's
// record could not be attributed to this one.
func (o *LockOptions) checkNote() error {
	if len(o.Note) > 0 && o.Value != "" {
		return errs.Invalid("WithNote: cannot be combined with WithValue")
	}
	return nil
}

func (o *LockOptions) checkLinger(call string, ttl time.Duration) error {
	switch {
	case o.Linger == 0:
	case o.LingerFor() > ttl/10:
		return errs.Invalid("WithLinger: %v is more than a tenth of the ttl %v", o.LingerFor(), ttl)
	case o.Share != nil, isMultiKeyCall(call), call == CallLead, call == CallResume:
		return errs.Invalid("WithLinger: not supported by %s", call)
	case o.Value != "", o.MinHold > 0, o.Note != nil, o.Steals != "", o.Reenters:
		return errs.Invalid("WithLinger: cannot be combined with WithValue, WithMinHold, WithNote, WithSteal or WithReentry")
	}
	return nil
}
