//go:build unix

package postgrestest

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

const (
	inTx      = "-- +goose Up\n"
	withoutTx = "-- +goose NO TRANSACTION\n" + inTx
	gated     = "INSERT INTO credits SELECT 2 FROM pg_advisory_xact_lock(1);\n"
	next      = withoutTx + "INSERT INTO credits VALUES (3);\n"
)

func (s *service) write(migration, text string) {
	s.t.Helper()
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, "migrations", migration), []byte(text), 0o600))
}

// startAndLose starts n instances, one after the other. The first loses its lock at the gate, which opens when all wait.
func (s *service) startAndLose(url string, n int) []*redistest.Run {
	s.t.Helper()
	runs := []*redistest.Run{s.start(url)}
	s.awaitRuns(1)
	require.Equal(s.t, int64(1), s.redis.Client(nil).Del(s.t.Context(), key).Val())
	for len(runs) < n {
		runs = append(runs, s.start(url))
	}
	s.awaitRuns(n)
	require.NoError(s.t, s.gate.Rollback())
	return runs
}

// requireOnce checks that the second and the third migration have each taken effect once, and are recorded once.
func (s *service) requireOnce() {
	s.t.Helper()
	var credits, versions string
	require.NoError(s.t, s.db.QueryRow(`SELECT (SELECT array_agg(customer ORDER BY customer) FROM credits),
		(SELECT array_agg(version_id ORDER BY id) FROM goose_db_version WHERE version_id > 0)`).Scan(&credits, &versions))
	require.Equal(s.t, "{2,3}", credits)
	require.Equal(s.t, "{1,2,3}", versions)
}

func TestRivalRepeatsNoMigrationAfterALoss(t *testing.T) {
	s := newService(t)
	s.write("2_fill.sql", inTx+gated)
	s.write("3_next.sql", next)
	runs := s.startAndLose(adaptertest.PgBouncer(t, s.url), 2)
	require.NoError(t, errors.Join(runs[0].Wait(), runs[1].Wait()))
	s.requireOnce()
}

func TestLoneInstanceFinishesAfterALoss(t *testing.T) {
	for name, text := range map[string]string{
		"in a transaction":    inTx + gated,
		"without":             withoutTx + gated,
		"that commits itself": inTx + gated + "COMMIT;\nCREATE INDEX CONCURRENTLY ON credits (customer);\nBEGIN;\n",
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			s.write("2_fill.sql", text)
			s.write("3_next.sql", next)
			lone := s.startAndLose(s.url, 1)[0]
			require.NoError(t, lone.Wait())
			require.Contains(t, redistest.Output(lone), "version:2", "it stopped at the loss")
			s.requireOnce()
		})
	}
}

func TestFailedMigrationIsNotRepeatedAfterALoss(t *testing.T) {
	s := newService(t)
	s.write("2_fill.sql", withoutTx+gated+"SELECT 1/0;\n")
	require.ErrorContains(t, s.startAndLose(s.url, 1)[0].Wait(), "division by zero")
	var credits int
	require.NoError(t, s.db.QueryRow("SELECT count(*) FROM credits").Scan(&credits))
	require.Equal(t, 1, credits)
}

// A deferred trigger stalls the commit, and the lock is lost then.
func TestNothingIsRepeatedAfterALossDuringTheCommit(t *testing.T) {
	for name, c := range map[string]struct{ isolation, first string }{
		"read committed":  {isolation: "read committed"},
		"repeatable read": {isolation: "repeatable read"},
		"serializable":    {isolation: "serializable"},
		"no version 0":    {isolation: "read committed", first: "DELETE FROM goose_db_version WHERE version_id = 0;\n"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newService(t)
			_, err := s.db.Exec(`ALTER ROLE postgres SET default_transaction_isolation = '` + c.isolation + `';
				CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END'`)
			require.NoError(t, err)
			s.write("1_credits.sql", inTx+c.first+"CREATE TABLE credits (customer int);\n"+
				"CREATE CONSTRAINT TRIGGER stall AFTER INSERT ON credits INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION stall();\n")
			s.write("2_fill.sql", inTx+"INSERT INTO credits VALUES (2);\n")
			s.write("3_next.sql", next)
			runs := s.startAndLose(s.url, 2)
			require.NoError(t, errors.Join(runs[0].Wait(), runs[1].Wait()))
			require.Contains(t, redistest.Output(runs[0]), "version:2", "it stopped at the loss")
			s.requireOnce()
		})
	}
}
