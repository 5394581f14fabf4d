package sqlitetest

import (
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	migratelock "github.com/redislock/redislock/adapters/migrate"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

func TestOutageIsNotReportedAsAHeldLock(t *testing.T) {
	for name, outage := range map[string]func(*redislocktest.Manager){
		"down":  (*redislocktest.Manager).Down,
		"hangs": func(m *redislocktest.Manager) { m.Slow(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				locks, s := redislocktest.New(t), newService(t, func() {})
				m := s.start(t, locks.LockManager)
				outage(locks)
				err := m.Up()
				require.ErrorAs(t, err, new(*redislock.Error))
				require.NotErrorIs(t, err, database.ErrLocked)
				require.Zero(t, s.runs.Load())
				err = migratelock.Wrap(nil, locks.Another(), key, 2*time.Second).Lock() // shorter than the client's timeouts
				require.Error(t, err)
				require.NotErrorIs(t, err, database.ErrLocked)
				locks.Up()
				locks.Slow(0)
				time.Sleep(time.Minute)
				require.NoError(t, m.Up())
			})
		})
	}
}

// Migrate would never release a lock that came after its timeout.
func TestLockReturnsWithinAShortTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 500 * time.Millisecond
		locks := redislocktest.New(t)
		locks.Hold(key, time.Hour)
		time.AfterFunc(timeout/2, func() { locks.Slow(time.Hour) })
		begin := time.Now()
		require.ErrorIs(t, migratelock.Wrap(nil, locks.LockManager, key, timeout).Lock(), database.ErrLocked)
		require.Less(t, time.Since(begin), timeout)
	})
}

func TestOutageLongerThanTheLeaseIsReported(t *testing.T) {
	for outage, want := range map[time.Duration]error{15 * time.Second: nil, 45 * time.Second: redislock.ErrLost} {
		synctest.Test(t, func(t *testing.T) {
			locks := redislocktest.New(t)
			s := newService(t, func() {
				locks.Down()
				time.AfterFunc(outage, locks.Up)
				time.Sleep(time.Minute)
			})
			s.migrations = fstest.MapFS{"1_orders.up.sql": s.migrations["1_orders.up.sql"]} // for each that is left, migrate would leave a goroutine behind
			require.ErrorIs(t, s.start(t, locks.LockManager).Up(), want)
			require.ErrorIs(t, s.start(t, locks.Another()).Up(), migrate.ErrNoChange)
		})
	}
}

func TestWrongPasswordIsReported(t *testing.T) {
	t.Parallel()
	client, accept := adaptertest.WrongPassword(t)
	s := newService(t, func() {})
	m := s.start(t, adaptertest.Manager(t, client))
	require.ErrorContains(t, m.Up(), "WRONGPASS")
	require.Zero(t, s.runs.Load())
	accept()
	require.NoError(t, m.Up())
}

// requireOnce starts a second instance while the first migrates, after meanwhile.
func requireOnce(t *testing.T, another adaptertest.Instances, meanwhile func()) {
	begun, goOn := make(chan bool, 4), make(chan bool)
	s, locks := newService(t, func() { begun <- true; <-goOn }), another()
	first, second := s.start(t, another()), s.start(t, locks)
	migrated, followed := make(chan error, 1), make(chan error, 1)
	go func() { migrated <- first.Up() }()
	<-begun
	meanwhile()
	go func() { followed <- second.Up() }()
	require.Eventually(t, func() bool { return locks.Stats().Queued > 0 }, time.Minute, 10*time.Millisecond)
	close(goOn)
	require.NoError(t, <-migrated)
	require.ErrorIs(t, <-followed, migrate.ErrNoChange)
	require.EqualValues(t, 2, s.runs.Load())
}

func TestMigrationsRunOnceAcrossARestartOfRedis(t *testing.T) {
	t.Parallel()
	server := adaptertest.Durable(t)
	requireOnce(t, func(...redislock.Option) *redislock.LockManager { return adaptertest.Manager(t, server.Client(nil)) }, func() {
		server.Kill()
		server.Run()
	})
}

func TestMigrationsRunOnceOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) { requireOnce(t, another, func() {}) })
}
