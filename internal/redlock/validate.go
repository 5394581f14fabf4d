package redlock

import (
	"context"
	"fmt"
	"net"
	"reflect"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/goredis"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/server"
)

var errQuorumHasNoQueue = errs.Invalid("a quorum has no queue: readers and permits need a single server, a Sentinel or a cluster")

// Validate rejects a TTL that a quorum cannot keep, and options that need several steps to be atomic across nodes.
func (be *Backend) Validate(ttl time.Duration, o *lock.LockOptions) error {
	switch {
	case ttl < minQuorumTTL:
		return errs.Invalid("ttl is %v: want %v or more in a quorum, which deducts %v for clock drift", ttl, minQuorumTTL, quorumDrift)
	case o.Share != nil:
		return errQuorumHasNoQueue
	case o.MinHold > 0:
		return errs.Invalid("WithMinHold: not supported by a quorum")
	case o.Steals != "":
		return errs.Invalid("WithSteal: not supported by a quorum")
	case o.Proclaim != "":
		return errs.Invalid("WithProclaim: a quorum has no record of who leads")
	}
	return nil
}

// SetLimit fails: a quorum has no semaphores.
func (be *Backend) SetLimit(context.Context, string, int64) error { return errQuorumHasNoQueue }

// validateClients returns an error if the clients evidently cannot form a quorum.
func validateClients(clients []redis.UniversalClient) error {
	if n := len(clients); n < 3 || n%2 == 0 {
		return errs.Invalid("a quorum of %d nodes: want an odd number, 3 or more", n)
	}
	seen := make(map[any]int)
	for i, client := range clients {
		name := fmt.Sprintf("client %d of %d", i+1, len(clients))
		if goredis.IsNil(client) {
			return errs.Invalid("%s is nil", name)
		}
		if err := server.ValidateClient(name, client); err != nil {
			return err
		}
		if server.AsCluster(client) != nil {
			return errs.Invalid("%s is a cluster client: a quorum is made of independent masters", name)
		}
		if server.IsRing(client) {
			return errs.Invalid("%s is a %T, a Ring: a quorum is made of independent masters", name, client)
		}
		var keys []any
		if reflect.ValueOf(client).Comparable() { // a wrapper may not be comparable
			keys = append(keys, client)
		}
		if c, ok := client.(interface{ Options() *redis.Options }); ok {
			o := c.Options()
			if goredis.IsSentinel(o) {
				return errs.Invalid("%s is a Sentinel client: a failover may lose votes", name)
			}
			keys = append(keys, canonicalAddr(o))
		}
		for _, key := range keys {
			if other, twice := seen[key]; twice {
				return errs.Invalid("%s connects to the same server as client %d", name, other+1)
			}
			seen[key] = i
		}
	}
	return nil
}

// canonicalAddr returns a name that is the same for all addresses known to belong to one server.
func canonicalAddr(o *redis.Options) string {
	host, port, err := net.SplitHostPort(o.Addr)
	if err != nil {
		return o.Addr // a socket's path
	}
	host = strings.ToLower(strings.TrimSuffix(host, "."))
	if ip := net.ParseIP(host); ip != nil {
		host = ip.String()
		if ip.IsLoopback() || ip.IsUnspecified() {
			host = ""
		}
	}
	if host == "localhost" {
		host = ""
	}
	return host + ":" + port
}
