package goredis

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// NoRedial is a cancelled context, for the calls of a PubSub. When a call finds its connection broken, PubSub reconnects by
// itself, and reports the error only after the dial. With this context it cannot dial. Everything else works as usual, as
// PubSub otherwise respects only deadlines.
//
// It prevents a slow dial from delaying the news that messages were lost. If PubSub comes to respect cancellation, no
// subscription works; if it dials with another context, the news is late. No version makes it needless.
var NoRedial = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// noNetwork is a network that does not exist, so that a dial fails at once.
const noNetwork = "none"

// NewPubSub returns a PubSub that has sent nothing yet, and a function that stops it from connecting again. It changes the
// options of a copy of the client, which has the given timeout, to prevent two faults:
//
//   - A dialer that ignores contexts, such as the TLS dialer, would dial in spite of NoRedial. So stopDialing takes its
//     network away. If PubSub no longer reads the network at each dial, the news of a broken connection waits for such a
//     dial. No version makes this needless, as the dialer may be the application's.
//   - In RESP3, 9.19 drops a message whose name straddles the end of what it has read so far, and up to 9.21 a very short
//     one may be held back. So these versions subscribe with RESP2. If the fault returns, a waiter gets its lock only at
//     the next recheck. This is needless from 9.22 on.
func NewPubSub(c *redis.Client, timeout time.Duration) (conn *redis.PubSub, stopDialing func()) {
	shared := c.Options()
	c = c.WithTimeout(timeout)
	if c.Options() == shared { // not a copy: the application's options must not be changed
		return c.Subscribe(NoRedial), func() {}
	}
	if minor < 22 {
		c.Options().Protocol = 2
	}
	return c.Subscribe(NoRedial), func() { c.Options().Network = noNetwork }
}

// LeaksSubscriptions reports whether a client with these options keeps some memory of every subscription that was closed.
// Before 9.24, go-redis never drops the listener with which such a connection waited for new credentials.
//
// It prevents the client from growing each time that a manager rests. If the fault returns, so does that growth. It is
// needless from 9.24 on.
func LeaksSubscriptions(o *redis.Options) bool {
	return o.StreamingCredentialsProvider != nil && minor < 24
}
