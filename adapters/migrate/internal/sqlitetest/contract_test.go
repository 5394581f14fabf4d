package sqlitetest

import (
	"context"
	"errors"
	"io"
	"path/filepath"
	"testing"
	"testing/fstest"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/stretchr/testify/require"

	migratelock "github.com/redislock/redislock/adapters/migrate"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The piece is a call of Up with two migrations. A supervisor starts a program again that has failed.

func TestContract(t *testing.T) {
	requireContract(t, func(db database.Driver) database.Driver { return db })
}

// Postgres gives SQLite the name of the drivers for PostgreSQL, whose versions the adapter records in another way.
type Postgres struct{ database.Driver }

func TestContractOnAnImitationOfPostgres(t *testing.T) {
	requireContract(t, func(db database.Driver) database.Driver { return Postgres{db} })
}

func requireContract(t *testing.T, as func(database.Driver) database.Driver) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease:    30 * time.Second,
		Key:      key,
		TwoSteps: true,
		Retried:  true,
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			s := serviceAt(filepath.Join(t.TempDir(), "db"), nil)
			return adaptertest.Service{Instance: func(in adaptertest.Instance) func() bool {
				// The files are empty: for each other migration that it does not run, migrate leaves a goroutine behind.
				source, err := iofs.New(fstest.MapFS{"1_work.up.sql": {}, "2_next.up.sql": {}}, ".")
				require.NoError(t, err)
				db, err := s.open()
				require.NoError(t, err)
				m, err := migrate.NewWithInstance("iofs", source, "sqlite", migratelock.Wrap(as(steps{db, in}), in.Locks, key, migrate.DefaultLockTimeout))
				require.NoError(t, err)
				t.Cleanup(func() { _, _ = m.Close() })
				return func() bool {
					err := m.Up()
					return err == nil || errors.Is(err, migrate.ErrNoChange)
				}
			}}
		},
		Exceptions: []adaptertest.Exception{adaptertest.NoContext("golang-migrate gives a migration no context, so the running one finishes")},
	})
}

// steps runs the suite's steps in place of the migrations.
type steps struct {
	database.Driver
	adaptertest.Instance
}

func (s steps) Run(migration io.Reader) error {
	_, readErr := io.Copy(io.Discard, migration)
	version, _, err := s.Version()
	step := s.Work
	if version == 2 {
		step = s.Next
	}
	return errors.Join(readErr, err, step(context.Background()))
}
