package server

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/goredis"
)

// addHandshakeHook makes the dials of a failover client with TLS end with their contexts: see
// goredis.NeedsHandshakeHook. It is called without the mutex.
func addHandshakeHook(b *base.Base, client redis.UniversalClient) {
	isOurs := func(hook redis.Hook) bool { _, ok := hook.(*handshakeHook); return ok }
	for inner := range goredis.Unwrap(client) {
		c, ok := inner.(*redis.Client)
		if ok && c.Options().TLSConfig != nil && !slices.ContainsFunc(goredis.HooksOf(c), isOurs) {
			c.AddHook(&handshakeHook{log: b.AlertLogger(), patience: c.Options().DialTimeout})
		}
	}
}

// A handshakeHook abandons a dial that outlasts its context. It stays with the client, and so refers to no manager.
type handshakeHook struct {
	log      *slog.Logger
	patience time.Duration // how long an abandoned dial may go on before it is logged
	logged   sync.Once
}

func (h *handshakeHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (h *handshakeHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h *handshakeHook) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		var conn net.Conn
		var err error
		dialed := make(chan struct{})
		go func() {
			defer close(dialed)
			conn, err = next(ctx, network, addr)
		}()
		select {
		case <-dialed:
			return conn, err
		case <-ctx.Done():
		}
		go func() {
			warning := time.AfterFunc(h.patience, func() { h.logged.Do(h.warn) })
			<-dialed
			warning.Stop()
			if err == nil {
				_ = conn.Close()
			}
		}()
		return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
	}
}

func (h *handshakeHook) warn() {
	h.log.Warn("redislock: a TLS handshake with the master does not end, and was abandoned: " +
		"set DialTimeout in redis.FailoverOptions, or use go-redis 9.24 or newer")
}
