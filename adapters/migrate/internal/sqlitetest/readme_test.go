package sqlitetest

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// The instances start while another is in a migration, which keeps the whole database locked.
func TestReadmeProgramWaitsForALongMigration(t *testing.T) {
	dir := t.TempDir()
	s := serviceAt(filepath.Join(dir, "shop.db"), nil)
	require.NoError(t, os.CopyFS(filepath.Join(dir, "migrations"), s.migrations))
	program, server := redistest.BuildReadme(t, "../../README.md", "/shared", dir), redistest.Start(t)
	locks := adaptertest.Manager(t, server.Client(nil), redislock.WithPrefix(adaptertest.ReadmePrefix))

	migrating, err := locks.Acquire(t.Context(), "migrations:shop", time.Hour)
	require.NoError(t, err)
	runs := program.StartFive(server.Addr, dir)
	require.Eventually(t, func() bool {
		info, err := locks.Inspect(t.Context(), "migrations:shop")
		return err == nil && info.QueueLen == len(runs)
	}, time.Minute, 10*time.Millisecond)
	require.NoFileExists(t, s.path, "an instance has used the database without the lock")
	require.NoError(t, migrating.Unlock())

	for _, r := range runs {
		require.NoError(t, r.Wait())
	}
	db, err := s.open()
	require.NoError(t, err)
	defer db.Close()
	version, dirty, err := db.Version()
	require.NoError(t, err)
	require.Equal(t, 2, version)
	require.False(t, dirty)
}
