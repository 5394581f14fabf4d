package base

// A Phase is a stage of a manager's shutdown. A manager never returns to an earlier phase.
type Phase uint8

// The phases of a manager.
const (
	Serving  Phase = iota
	Stopping       // Shutdown or Close was called: no more locks are granted, except for a while to holders
	Closing        // Close has begun
	Closed         // Close has rejected all waiters
)

func (p Phase) String() string { return [...]string{"serving", "stopping", "closing", "closed"}[p] }

// AdvanceTo moves the manager to phase p, unless it is already in a later phase.
func (b *Base) AdvanceTo(p Phase) {
	b.Mu.AssertHeld()
	b.phase = max(b.phase, p)
}

func (b *Base) hasReached(p Phase) bool {
	b.Mu.AssertHeld()
	return b.phase >= p
}

// Stopping reports whether Shutdown or Close was called.
func (b *Base) Stopping() bool { return b.hasReached(Stopping) }

// Closing reports whether Close has begun.
func (b *Base) Closing() bool { return b.hasReached(Closing) }

// Closed reports whether Close has rejected all waiters.
func (b *Base) Closed() bool { return b.hasReached(Closed) }

// SetCloseErr makes Close return err, unless an error is already set.
func (b *Base) SetCloseErr(err error) {
	if b.CloseErr == nil {
		b.CloseErr = err
	}
}

// SetSendRemaining records that Close has stopped the sender goroutines: see SendRemaining.
func (b *Base) SetSendRemaining(send func()) { b.SendRemaining = send }
