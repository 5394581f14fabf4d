//go:build unix

package main

import (
	"testing"

	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/stretchr/testify/require"
)

func TestNoClientAsksForMaintenanceNotifications(t *testing.T) {
	single, err := resolved(t, nil, "-u", "db:7001")
	require.NoError(t, err)
	cluster, err := resolved(t, nil, "--cluster", "-u", "db:7001")
	require.NoError(t, err)
	for name, config := range map[string]*maintnotifications.Config{
		"one server": single.nodes[0].MaintNotificationsConfig,
		"cluster":    cluster.seeds.MaintNotificationsConfig,
		"probe":      forOneRequest(cluster.nodes[0]).MaintNotificationsConfig,
	} {
		require.NotNil(t, config, name)
		require.Equal(t, maintnotifications.ModeDisabled, config.Mode, name)
	}
}
