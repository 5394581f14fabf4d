package base

// MaxChecked is the size of the largest collection that a check of invariants scans. Larger ones are skipped.
const MaxChecked = 16

// Assert panics if an invariant does not hold. It does nothing without the build tag "invariants".
func Assert(holds bool, invariant string) {
	if ChecksInvariants && !holds {
		panic("redislock: invariant violated: " + invariant)
	}
}

// AssertHeld asserts that the mutex is locked. It cannot tell which goroutine has locked it.
func (m *Monitor) AssertHeld() {
	if ChecksInvariants && !m.unchecked && m.mu.TryLock() {
		m.mu.Unlock()
		Assert(false, "the caller holds the mutex")
	}
}

// AddCheck registers a check of invariants, which runs whenever the mutex is about to be released. It must be called
// before the Monitor is shared.
func (m *Monitor) AddCheck(check func()) {
	if ChecksInvariants {
		m.checks = append(m.checks, check)
	}
}

// DisableChecks is for unit tests that set up state by hand, and inspect deferred work instead of running it.
func (m *Monitor) DisableChecks() { m.unchecked = true }

func (m *Monitor) checkInvariants() {
	if m.unchecked {
		return
	}
	Assert(len(m.hooks) == 0 && m.waker == nil && len(m.later) == 0, "code that defers work releases the mutex with UnlockAndRun")
	for _, check := range m.checks {
		check()
	}
}
