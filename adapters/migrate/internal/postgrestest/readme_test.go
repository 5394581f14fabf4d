//go:build unix

package postgrestest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

const (
	readme       = "../../README.md"
	readmeKey    = adaptertest.ReadmePrefix + "migrations:shop"
	concurrently = "CREATE INDEX CONCURRENTLY by_customer ON orders (customer)"
)

// A rollout runs the program of a README on a service's database.
type rollout struct {
	*service
	program *redistest.Program
	redis   *redistest.Server
	watcher *redislock.LockManager
	dir     string
}

func (s *service) rollOut(page, driver string, changes ...string) rollout {
	s.t.Helper()
	program := redistest.BuildReadme(s.t, page, append(changes, `v4/database/sqlite"`, `v4/database/`+driver+`"; env "os"`,
		`"sqlite:///shared/shop.db?_pragma=busy_timeout(10000)"`, `env.Getenv("DATABASE_URL")`)...)
	server, dir := redistest.Start(s.t), s.t.TempDir()
	require.NoError(s.t, os.CopyFS(filepath.Join(dir, "migrations"), s.migrations))
	prefix := ""
	if page == readme { // the programs of earlier releases have none
		prefix = adaptertest.ReadmePrefix
	}
	return rollout{s, program, server, adaptertest.Manager(s.t, server.Client(nil), redislock.WithPrefix(prefix)), dir}
}

func (r rollout) start(url string) *redistest.Run {
	return r.program.Start(r.redis.Addr, r.dir, "DATABASE_URL="+url)
}

// startTwo returns when one instance is in the first migration, and another waits for it.
func (r rollout) startTwo(url string) (migrating, waiting *redistest.Run) {
	r.t.Helper()
	migrating = r.start(url)
	r.await(func() bool { return r.waiting() == 1 })
	waiting = r.start(url)
	r.awaitQueue(1)
	return migrating, waiting
}

func (r rollout) awaitQueue(length int) {
	r.t.Helper()
	r.await(func() bool {
		info, err := r.watcher.Inspect(r.t.Context(), "migrations:shop")
		return err == nil && info.QueueLen == length
	})
}

func TestProgramOfEachReleaseBuildsAnIndexConcurrently(t *testing.T) {
	for _, page := range []string{"testdata/opens-first.txt", "testdata/opens-under-the-lock.txt", readme} {
		t.Run(filepath.Base(page), func(t *testing.T) {
			r := newService(t, concurrently).rollOut(page, "postgres")
			first, second := r.startTwo(r.url)
			require.ErrorContains(t, r.outsider(), "Dirty database")
			require.NoError(t, r.gate.Rollback())
			require.NoError(t, first.Wait())
			require.NoError(t, second.Wait())
			r.requireClean(2)
		})
	}
}

func TestReadmeProgramWaitsWithoutAConnection(t *testing.T) {
	r := newService(t, concurrently).rollOut(readme, "postgres")
	// Both are in the queue before either opens the database.
	held, err := r.watcher.Acquire(t.Context(), "migrations:shop", 2*patience)
	require.NoError(t, err)
	first, second := r.start(r.url+"&application_name=shop"), r.start(r.url+"&application_name=shop")
	r.awaitQueue(2)
	require.NoError(t, held.Unlock())
	r.await(func() bool { return r.waiting() == 1 })

	_, err = r.db.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'shop' AND state = 'idle'")
	require.NoError(t, err)
	require.NoError(t, r.gate.Rollback())
	require.NoError(t, first.Wait())
	require.NoError(t, second.Wait())
	r.requireClean(2)
}

func TestReadmeProgramStopsOnSIGTERM(t *testing.T) {
	r := newService(t, concurrently).rollOut(readme, "postgres", "defer stop()", `defer stop(); context.AfterFunc(ctx, func() { log.Print("stopping") })`)
	migrating, waiting := r.startTwo(r.url)
	waiting.Signal(syscall.SIGTERM)
	require.ErrorContains(t, waiting.Wait(), "stopped before the migrations")

	migrating.Signal(syscall.SIGTERM)
	redistest.Await("stopping", 1, migrating)
	require.NoError(t, r.gate.Rollback())
	require.NoError(t, migrating.Wait())
	r.requireClean(2)
	require.Zero(t, r.redis.Client(nil).Exists(t.Context(), readmeKey, readmeKey+":up").Val())
}

func TestReadmeProgramGoesByTheResultOfUp(t *testing.T) {
	r := newService(t, concurrently).rollOut(readme, "postgres")
	run := r.start(r.url)
	r.await(func() bool { return r.waiting() == 1 })
	require.EqualValues(t, 1, r.redis.Client(nil).Del(t.Context(), readmeKey).Val()) // Do loses its lock
	require.NoError(t, r.gate.Rollback())
	require.NoError(t, run.Wait())
	r.requireClean(2)
}

func TestReadmeSettingsWorkThroughPgBouncer(t *testing.T) {
	r := newService(t, concurrently).rollOut(readme, "pgx")
	page, err := os.ReadFile(readme)
	require.NoError(t, err)
	settings := regexp.MustCompile(`(?m)^pgx://.*\?(.*)$`).FindSubmatch(page)
	require.NotNil(t, settings)
	pooled := adaptertest.PgBouncer(t, r.url)
	r.openSessions(pooled, 3)

	first, second := r.startTwo(strings.Replace(pooled, "postgres:", "pgx:", 1) + "&" + string(settings[1]))
	require.NoError(t, r.gate.Rollback())
	require.NoError(t, first.Wait())
	require.NoError(t, second.Wait())
	r.requireClean(2)
}
