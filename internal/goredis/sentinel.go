package goredis

import (
	"context"
	"errors"
	"net"
	"reflect"
	"runtime"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// IsSentinel reports whether these are the options of a failover client, which have a placeholder for an address.
//
// It prevents such a client from being taken for one of a fixed server. If the placeholder changes, nothing watches for
// failovers, and a quorum accepts a node that may lose its votes.
func IsSentinel(o *redis.Options) bool { return o.Addr == "FailoverClient" }

// IsSentinelCluster reports whether these options, which may be nil, are those of redis.NewFailoverClusterClient: the name
// of their ClusterSlots function shows that go-redis itself has set it.
//
// It prevents one master from being taken for a cluster: tokens would then not increase across the two kinds of failover
// client. If the function moves to another package, that is what happens.
func IsSentinelCluster(o *redis.ClusterOptions) bool {
	return o != nil && o.ClusterSlots != nil &&
		strings.HasPrefix(runtime.FuncForPC(reflect.ValueOf(o.ClusterSlots).Pointer()).Name(), packagePath+".")
}

// LookUpMaster makes a failover client ask its Sentinel for the master, and returns nil if it names one. The client's
// dialer does that before each dial. The network does not exist, so that the dial fails next.
//
// It prevents the Sentinel from being blamed for a master that hangs in its handshake. If the dialer no longer asks, a
// silent Sentinel goes unnoticed.
func LookUpMaster(ctx context.Context, o *redis.Options) error {
	conn, err := o.Dialer(ctx, noNetwork, o.Addr)
	if err == nil {
		_ = conn.Close()
	}
	if failure, ok := err.(*net.OpError); ok && failure.Op == "dial" { //nolint:errorlint // failures of Sentinels are wrapped
		return nil
	}
	return err
}

// DropSentinel makes a failover client drop its Sentinel, so that its next lookup asks all of them. lookUp is LookUpMaster,
// or the ClusterSlots function of a cluster client. go-redis has no call for this, but drops the Sentinel when a lookup
// fails with anything but a context's error. A lookup whose context has ended with a custom error fails in that way at once.
// The context has that error only for the given time: a lookup that takes longer has waited for the client to choose another
// Sentinel.
//
// It prevents a missed failover. The client asks one Sentinel for the master, and tries the others only if the lookup fails
// before the dial's context has ended. With the default options, the context always ends first if the Sentinel hangs. So if
// the master's machine vanishes together with that Sentinel, the client never finds the new master. If go-redis changes,
// that fault is back.
func DropSentinel(lookUp func(context.Context) error, within time.Duration) {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	_ = lookUp(dropSentinelContext{ended, time.Now().Add(within)})
}

// A dropSentinelContext is a cancelled context that has a custom error until some time.
type dropSentinelContext struct {
	context.Context
	until time.Time
}

var errSilentSentinel = errors.New("the Sentinel does not answer")

func (d dropSentinelContext) Err() error {
	if time.Now().Before(d.until) {
		return errSilentSentinel
	}
	return d.Context.Err()
}

// Value hides the embedded context from derived contexts, which would otherwise report the embedded context's error.
func (dropSentinelContext) Value(any) any { return nil }
