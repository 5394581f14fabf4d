package goredis

import (
	"strings"

	"github.com/redis/go-redis/v9"
)

// IsUnhealthyTopology reports whether an error, which is not nil, has the text of redis.ErrClusterTopologyUnhealthy. A
// cluster client returns that if the slot's master is marked as failed, and has then sent nothing.
//
// It prevents a request that was never sent from counting as unanswered. Unlike errors.Is, it also finds the error
// if a hook has kept only its text.
func IsUnhealthyTopology(err error) bool {
	return strings.Contains(err.Error(), redis.ErrClusterTopologyUnhealthy.Error())
}

// IsNoMasterNamed reports whether an error, which is not nil, says that no Sentinel has named the master. That error wraps
// their replies, and a Sentinel that does not know the master replies nil, so it may match redis.Nil.
//
// It prevents a Sentinel's reply from being taken for the master's reply to a request that was never sent. If the text
// changes, that is what happens.
func IsNoMasterNamed(err error) bool {
	return strings.Contains(err.Error(), noSentinels)
}

// IsNoSentinelReached reports whether an error, which is not nil, says that the Sentinels are unreachable, and gives no cause. A
// cluster client for Sentinel returns that if they have named the master, and are gone when it asks for the replicas.
//
// It prevents that outage from passing for an unknown error. If the text changes, that is what happens.
func IsNoSentinelReached(err error) bool { return strings.HasSuffix(err.Error(), noSentinels) }

const noSentinels = "redis: all sentinels specified in configuration are unreachable"
