package certmagiclock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	certmagiclock "github.com/redislock/redislock/adapters/certmagic"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// obtain has a new instance obtain the certificate in the background.
func obtain(t *testing.T, dir string, locks *redislock.LockManager, issuer *authority) <-chan error {
	config := instance(t, certmagiclock.Wrap(&certmagic.FileStorage{Path: dir}, locks), issuer)
	outcome := make(chan error, 1)
	go func() { outcome <- config.ObtainCertAsync(t.Context(), domain) }()
	return outcome
}

func TestCertificateIsObtainedWhenRedisComesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, locks, issuer := adaptertest.DefaultTranscript(t), redislocktest.New(t), &authority{meanwhile: takes(0)}
		locks.Down()
		outcome := obtain(t, t.TempDir(), locks.LockManager, issuer)
		time.Sleep(time.Minute)
		require.Contains(t, log.String(), "refused")
		locks.Up()
		begin := time.Now()
		require.NoError(t, <-outcome)
		require.Less(t, time.Since(begin), 10*time.Second)
		require.EqualValues(t, 1, issuer.issued.Load())
	})
}

func TestStalledLogHoldsUpNoCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked, locks := adaptertest.StallDefaultLog(t, "certmagiclock:"), redislocktest.New(t)
		locks.Down()
		outcome := obtain(t, t.TempDir(), locks.LockManager, &authority{meanwhile: takes(0)})
		time.Sleep(time.Minute)
		locks.Up()
		time.Sleep(time.Minute)
		require.Len(t, outcome, 1)
		require.NoError(t, <-outcome)
		require.EqualValues(t, 1, blocked.Load())
	})
}

func TestPanicOfTheLoggerDoesNotEndTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		panics := adaptertest.PanicInDefaultLog(t, "certmagiclock:")
		locks := redislocktest.New(t)
		locks.Down()
		outcome := obtain(t, t.TempDir(), locks.LockManager, &authority{meanwhile: takes(0)})
		time.Sleep(time.Minute)
		locks.Up()
		require.NoError(t, <-outcome)
		require.Greater(t, panics.Load(), int32(1), "later warnings still reach the logger")
	})
}

func TestLockTimeoutErrorNamesTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		adaptertest.DefaultTranscript(t)
		locks := redislocktest.New(t)
		storage := certmagiclock.Wrap(nil, locks.LockManager)
		locks.Down()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := storage.Lock(ctx, "name")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.ErrorContains(t, err, "refused")
		_, err = storage.(certmagic.TryLocker).TryLock(t.Context(), "name")
		require.ErrorContains(t, err, "refused")

		client := locks.Client()
		storage = certmagiclock.Wrap(nil, adaptertest.Manager(t, client))
		require.NoError(t, client.Close())
		require.ErrorIs(t, storage.Lock(t.Context(), "name"), redis.ErrClosed)
	})
}

func TestCertificateIsObtainedDespiteAnOutageDuringIssuance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		issuer := &authority{meanwhile: func(ctx context.Context, nth int32) error {
			if nth > 1 {
				return locks.Client().Get(ctx, key).Err() // it holds the lock again
			}
			locks.Down()
			time.AfterFunc(2*time.Minute, locks.Up) // after the second attempt
			return errors.New("try again later")
		}}
		require.NoError(t, <-obtain(t, t.TempDir(), locks.LockManager, issuer))
		require.EqualValues(t, 2, issuer.asked.Load())
	})
}

func TestWrongPasswordIsLoggedAndWaitedOut(t *testing.T) {
	log := adaptertest.DefaultTranscript(t)
	client, accept := adaptertest.WrongPassword(t)
	outcome := obtain(t, t.TempDir(), adaptertest.Manager(t, client), &authority{meanwhile: takes(0)})
	log.Await(t, "WRONGPASS")
	accept()
	require.NoError(t, <-outcome)
}

func TestCertificateIsObtainedOnceOnEachTopology(t *testing.T) {
	adaptertest.OnEachTopology(t, func(t *testing.T, another adaptertest.Instances) {
		dir, issuer := t.TempDir(), &authority{meanwhile: takes(100 * time.Millisecond)}
		first, second := obtain(t, dir, another(), issuer), obtain(t, dir, another(), issuer)
		require.NoError(t, errors.Join(<-first, <-second))
		require.EqualValues(t, 1, issuer.asked.Load())

		require.NoError(t, certmagiclock.Wrap(nil, another()).Lock(t.Context(), "name"))
		ok, err := certmagiclock.Wrap(nil, another()).(certmagic.TryLocker).TryLock(t.Context(), "name")
		require.NoError(t, err)
		require.False(t, ok)
	})
}
