package redislocktest

import (
	"slices"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"

	"github.com/redislock/redislock/internal/protocol"
)

// imitateHistory makes the server look, to redislock.WithRestartGuard, like a master that has forgotten nothing since 1970.
func imitateHistory(redis *miniredis.Miniredis) error {
	conn, err := redis.Dial() // starts the server
	if err != nil {
		return err
	}
	redis.Server().SetPreHook(func(client *server.Peer, command string, args ...string) bool {
		switch {
		case command == "INFO" && slices.Equal(args, []string{"replication"}):
			client.WriteBulk("role:master\r\nmaster_replid:0\r\n")
		case command == "GET" && slices.Equal(args, []string{protocol.HistoryKey}):
			client.WriteBulk("0 0")
		default:
			return false
		}
		return true
	})
	return conn.Close()
}
