package server

import (
	"context"
	"crypto/tls"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/base"
	"github.com/redislock/redislock/internal/goredis"
)

func TestEndlessHandshakeIsAbandonedAndLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		var b base.Base
		require.NoError(t, b.Init(slog.New(slog.NewTextHandler(&log, nil))))
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:1", TLSConfig: new(tls.Config), DialTimeout: 5 * time.Second})
		defer client.Close()
		addHandshakeHook(&b, client)
		addHandshakeHook(&b, client)
		hooks := goredis.HooksOf(client)
		require.Len(t, hooks, 1, "one serves all managers")

		near, far := net.Pipe()
		dial := hooks[0].DialHook(func(context.Context, string, string) (net.Conn, error) {
			time.Sleep(time.Hour)
			return near, nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		_, err := dial(ctx, "tcp", "")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Second, time.Since(began))

		_, err = far.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF, "a connection that comes after all is closed")
		synctest.Wait()
		require.Contains(t, log.String(), "set DialTimeout")
	})
}
