//go:build unix

package output

import (
	"log/slog"
	"strings"
)

// ForShell replaces the library's advice on clients, which is for Go programs, with what a user of the command can do.
// The rest of each message stays, as alerts may match it.
var ForShell = strings.NewReplacer(
	"set DialTimeout to 1s and DialerRetries to 1 in redis.ClusterOptions",
	"check the masters, and remove any dial_timeout or dialer_retries from the URL",

	"set ReadTimeout to 1s and MaxRetries to -1 in redis.FailoverOptions",
	"remove read_timeout and max_retries from the URL",

	"use NewFailoverClient in all programs, or NewUniversalClient without RouteByLatency and RouteRandomly",
	"use --failover-cluster if the services connect with a cluster client, and leave it out otherwise",

	"NewLockManager needs a redis.ClusterClient",
	"use --cluster",
)

// attrForShell applies ForShell to the message and the errors of a log record.
func attrForShell(_ []string, a slog.Attr) slog.Attr {
	if _, isError := a.Value.Any().(error); isError || a.Key == slog.MessageKey {
		return slog.String(a.Key, ForShell.Replace(a.Value.String()))
	}
	return a
}

// FlagForPolling returns what to add to a message of the library that recommends WithPolling.
func FlagForPolling(message string) string {
	if strings.Contains(message, "use WithPolling") {
		return " (here: --poll 100ms)"
	}
	return ""
}
