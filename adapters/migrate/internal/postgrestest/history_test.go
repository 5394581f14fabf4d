//go:build unix

package postgrestest

import (
	"testing"

	"github.com/golang-migrate/migrate/v4/database"
	"github.com/stretchr/testify/require"

	migratelock "github.com/redislock/redislock/adapters/migrate"
)

// The README recommends this wrapper.
func TestWrapperInsideWrapRecordsEveryVersion(t *testing.T) {
	s := newService(t, "CREATE INDEX CONCURRENTLY by_customer ON orders (customer)")
	require.NoError(t, s.gate.Rollback())
	db, err := database.Open(s.url)
	require.NoError(t, err)
	_, err = s.db.Exec(`
		CREATE TABLE history (version bigint);
		CREATE FUNCTION remember() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN INSERT INTO history VALUES (NEW.version); RETURN NEW; END';
		CREATE TRIGGER remember AFTER INSERT ON schema_migrations
			FOR EACH ROW WHEN (NOT NEW.dirty) EXECUTE FUNCTION remember()`)
	require.NoError(t, err)

	locks := s.locks.LockManager
	db = migratelock.Wrap(struct{ database.Driver }{db}, locks, key+":up", patience)
	require.NoError(t, s.up(db))

	var history string
	require.NoError(t, s.db.QueryRow("SELECT array_agg(version ORDER BY version) FROM history").Scan(&history))
	require.Equal(t, "{1,2}", history)
	s.requireMigrated()
}
