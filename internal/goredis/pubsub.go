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
// subscription works; if it dials with another context, the news is late.
var NoRedial = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// noNetwork is a network that does not exist, so that a dial fails at once.
const noNetwork = "none"

// NewPubSub returns a PubSub that has sent nothing yet, and a function that stops it from connecting again. It changes the
// options of a copy of the client, which has the given timeout.
//
// It prevents a dialer that ignores contexts, as the application's may, from dialing in spite of NoRedial: stopDialing takes
// its network away. If PubSub no longer reads the network at each dial, the news of a broken connection waits for such a dial.
func NewPubSub(c *redis.Client, timeout time.Duration) (conn *redis.PubSub, stopDialing func()) {
	shared := c.Options()
	c = c.WithTimeout(timeout)
	if c.Options() == shared { // not a copy: the application's options must not be changed
		return c.Subscribe(NoRedial), func() {}
	}
	return c.Subscribe(NoRedial), func() { c.Options().Network = noNetwork }
}
