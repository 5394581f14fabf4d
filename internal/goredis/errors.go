package goredis

import "strings"

// IsUnhealthyTopology reports whether an error, which is not nil, has the text of redis.ErrClusterTopologyUnhealthy. From
// 9.24 on, a cluster client returns that if the slot's master is marked as failed, and has then sent nothing.
//
// It prevents a request that was never sent from counting as unanswered. If the text changes, that is what happens, which
// is safe. It is needless once the library requires 9.24, and can use errors.Is.
func IsUnhealthyTopology(err error) bool {
	return strings.Contains(err.Error(), "redis: cluster topology contains a node that is not online")
}

// IsNoMasterNamed reports whether an error, which is not nil, says that no Sentinel has named the master. That error wraps
// their replies, and a Sentinel that does not know the master replies nil, so it may match redis.Nil.
//
// It prevents a Sentinel's reply from being taken for the master's reply to a request that was never sent. If the text
// changes, that is what happens. No version makes it needless.
func IsNoMasterNamed(err error) bool {
	return strings.Contains(err.Error(), "redis: all sentinels specified in configuration are unreachable")
}
