package pubsub

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/protocol"
)

// A dialer makes one connection, in as many attempts as that takes. A slow dial cannot be told from one that will never
// be answered. So an overdue attempt counts as failed, but goes on beside the next ones, and the first to connect is used.
// Only the goroutine of run calls its methods.
type dialer struct {
	s         *Subscription
	ctx       context.Context
	cancel    context.CancelFunc // ends the attempts that are still under way
	connected chan *attempt
	attempts  int
}

// An attempt is one attempt to connect.
type attempt struct {
	node             *redis.Client // see chooseNode
	conn             *redis.PubSub
	stopDialing      func()        // see newPubSub
	limit, dialLimit time.Duration // see connectTimeouts
	primary          []string      // the primary channels that were wanted when it began
}

func newDialer(s *Subscription) *dialer {
	ctx, cancel := context.WithCancel(s.base.Quit)
	return &dialer{s: s, ctx: ctx, cancel: cancel, connected: make(chan *attempt)}
}

// newAttempt returns the next attempt, which has sent nothing yet. The caller does not hold the mutex.
func (d *dialer) newAttempt() *attempt {
	a := &attempt{node: d.s.chooseNode()}
	a.limit, a.dialLimit = d.s.connectTimeouts(d.attempts)
	a.conn, a.stopDialing = d.s.newPubSub(a.node, a.limit)
	d.attempts++
	return a
}

// dial starts an attempt, and returns it or an earlier one as soon as either has connected. It returns an error if the new
// attempt fails or is overdue.
func (d *dialer) dial(a *attempt) (*attempt, error) {
	failed := make(chan error, 1)
	d.s.base.Running.Go(func() {
		if err := d.deliver(a); err != nil {
			_ = a.conn.Close()
			failed <- err
		}
	})
	var overdue <-chan time.Time
	if a.limit < a.dialLimit { // later attempts do not overlap, as a client that ignores contexts ends a dial only at its own timeout
		overdue = time.After(a.limit)
	}
	select {
	case first := <-d.connected:
		return first, nil
	case err := <-failed:
		return nil, protocol.MarkSetupError(err)
	case <-overdue:
		return nil, fmt.Errorf("no connection within %v: %w", a.limit, os.ErrDeadlineExceeded)
	}
}

// deliver connects by sending a first command, and passes the attempt to dial.
func (d *dialer) deliver(a *attempt) (err error) {
	ctx, cancel := context.WithTimeout(d.ctx, a.dialLimit)
	defer cancel()
	if d.s.opts.Quiet { // a cluster client chooses the node by the channel
		err = a.conn.Subscribe(ctx, a.primary[0])
	} else {
		err = a.conn.Ping(ctx)
	}
	if err != nil {
		return err
	}
	a.stopDialing()
	select {
	case d.connected <- a:
		return nil
	case <-d.ctx.Done():
		return errClosed
	}
}
