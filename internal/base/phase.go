package base

// A Phase says how far a manager is closed. It never goes back.
type Phase uint8

// The phases of a manager.
const (
	Serving  Phase = iota
	Stopping       // Shutdown or Close was called: nobody gets a lock any more
	Closing        // Close has begun
	Closed         // Close has turned all waiters away
)

// AdvanceTo moves the manager on to a phase, unless it is past that.
func (b *Base) AdvanceTo(p Phase) {
	b.Mu.AssertHeld()
	b.phase = max(b.phase, p)
}

func (b *Base) hasReached(p Phase) bool {
	b.Mu.AssertHeld()
	return b.phase >= p
}

// Stopping reports whether that phase has been reached.
func (b *Base) Stopping() bool { return b.hasReached(Stopping) }

// Closing reports whether that phase has been reached.
func (b *Base) Closing() bool { return b.hasReached(Closing) }

// Closed reports whether that phase has been reached.
func (b *Base) Closed() bool { return b.hasReached(Closed) }

// SetCloseErr makes Close return err, unless it has an error already.
func (b *Base) SetCloseErr(err error) {
	if b.CloseErr == nil {
		b.CloseErr = err
	}
}

// SetClientErr records the error of a client that was closed before the manager: see Ended.
func (b *Base) SetClientErr(err error) { b.ClientErr = err }

// SetSendRemaining records that Close has stopped the goroutines that send: see SendRemaining.
func (b *Base) SetSendRemaining(send func()) { b.SendRemaining = send }
