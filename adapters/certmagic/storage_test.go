package certmagiclock_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"

	"github.com/redislock/redislock"
	certmagiclock "github.com/redislock/redislock/adapters/certmagic"
	"github.com/redislock/redislock/redislocktest"
)

const (
	domain = "shop.example"
	key    = "certmagic:issue_cert_" + domain // of the lock in Redis
)

// An authority issues certificates, after what meanwhile does.
type authority struct {
	meanwhile func(ctx context.Context, nth int32) error
	asked     atomic.Int32
	issued    atomic.Int32
}

func (a *authority) IssuerKey() string { return "authority" }

func (a *authority) Issue(ctx context.Context, request *x509.CertificateRequest) (*certmagic.IssuedCertificate, error) {
	if err := a.meanwhile(ctx, a.asked.Add(1)); err != nil {
		return nil, err
	}
	a.issued.Add(1)
	signer, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	certificate := &x509.Certificate{
		SerialNumber: big.NewInt(1),
		DNSNames:     request.DNSNames,
		NotBefore:    time.Now(),
		NotAfter:     time.Now().AddDate(1, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, certificate, certificate, request.PublicKey, signer)
	return &certmagic.IssuedCertificate{Certificate: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}, err
}

// instance returns CertMagic as one instance of the service has it.
func instance(t *testing.T, storage certmagic.Storage, issuer certmagic.Issuer) *certmagic.Config {
	t.Helper()
	config, cache := newConfig(storage, issuer)
	t.Cleanup(cache.Stop)
	return config
}

func newConfig(storage certmagic.Storage, issuer certmagic.Issuer) (config *certmagic.Config, cache *certmagic.Cache) {
	cache = certmagic.NewCache(certmagic.CacheOptions{
		GetConfigForCert: func(certmagic.Certificate) (*certmagic.Config, error) { return config, nil },
		Logger:           zap.NewNop(),
	})
	config = certmagic.New(cache, certmagic.Config{Storage: storage, Issuers: []certmagic.Issuer{issuer}, Logger: zap.NewNop()})
	return config, cache
}

// takes returns what has an authority need so long.
func takes(d time.Duration) func(context.Context, int32) error {
	return func(ctx context.Context, _ int32) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestCertificateIsObtainedOnceByThreeInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		files := &certmagic.FileStorage{Path: t.TempDir()}
		issuer := &authority{meanwhile: takes(10 * time.Minute)} // many leases
		outcomes := make(chan error)
		for range 3 {
			config := instance(t, certmagiclock.Wrap(files, locks.Another()), issuer)
			for range 2 {
				go func() { outcomes <- config.ObtainCertAsync(t.Context(), domain) }()
			}
		}
		for range 6 {
			require.NoError(t, <-outcomes)
		}
		require.EqualValues(t, 1, issuer.asked.Load())
		require.Zero(t, locks.Client().Exists(t.Context(), key).Val(), "the lock is released")
	})
}

func TestInstanceWhoseLockWasLostFindsTheCertificateOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		files := &certmagic.FileStorage{Path: t.TempDir()}
		second := &authority{meanwhile: takes(5 * time.Minute)}
		other := make(chan error, 1)
		first := &authority{meanwhile: func(context.Context, int32) error {
			locks.Lose(key)
			config := instance(t, certmagiclock.Wrap(files, locks.Another()), second)
			go func() { other <- config.ObtainCertAsync(t.Context(), domain) }()
			time.Sleep(time.Minute)
			return errors.New("try again later")
		}}
		require.NoError(t, instance(t, certmagiclock.Wrap(files, locks.LockManager), first).ObtainCertAsync(t.Context(), domain))
		require.NoError(t, <-other)
		require.EqualValues(t, 1, first.asked.Load(), "its second attempt began while the other was at it")
		require.EqualValues(t, 1, second.issued.Load())
		require.Zero(t, locks.Client().Exists(t.Context(), key).Val(), "the lock is released")
	})
}

func TestInstanceThatCrashedIsReplacedWhenItsLeaseEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		locks.Hold(key, 30*time.Second)
		issuer := &authority{meanwhile: takes(0)}
		start := time.Now()
		config := instance(t, certmagiclock.Wrap(&certmagic.FileStorage{Path: t.TempDir()}, locks.LockManager), issuer)
		require.NoError(t, config.ObtainCertSync(t.Context(), domain))
		require.WithinDuration(t, start.Add(30*time.Second), time.Now(), time.Second)
	})
}

func TestCancelledWaiterLeavesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		held := locks.Hold(key, time.Hour)
		issuer := &authority{meanwhile: takes(0)}
		config := instance(t, certmagiclock.Wrap(&certmagic.FileStorage{Path: t.TempDir()}, locks.LockManager), issuer)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		outcomes := make(chan error)
		for range 2 { // one waits in Redis, the other for the first
			go func() { outcomes <- config.ObtainCertSync(ctx, domain) }()
		}
		for range 2 {
			require.ErrorContains(t, <-outcomes, context.DeadlineExceeded.Error())
		}
		require.Equal(t, time.Minute, time.Since(start))
		require.Zero(t, issuer.asked.Load())

		require.NoError(t, held.Unlock())
		require.NoError(t, config.ObtainCertSync(t.Context(), domain))
	})
}

func TestPanicReleasesTheLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		storage := certmagiclock.Wrap(&certmagic.FileStorage{Path: t.TempDir()}, locks.LockManager)
		issuer := &authority{meanwhile: func(context.Context, int32) error { panic("no paper") }}
		config := instance(t, storage, issuer)
		require.Panics(t, func() { _ = config.ObtainCertSync(t.Context(), domain) })
		issuer.meanwhile = takes(0)
		start := time.Now()
		require.NoError(t, config.ObtainCertSync(t.Context(), domain))
		require.Zero(t, time.Since(start))
	})
}

func TestShutdownWaitsForTheCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		issuer := &authority{meanwhile: takes(5 * time.Minute)}
		config := instance(t, certmagiclock.Wrap(&certmagic.FileStorage{Path: t.TempDir()}, locks.LockManager), issuer)
		time.AfterFunc(time.Minute, func() {
			if err := locks.Shutdown(t.Context()); err != nil || issuer.issued.Load() != 1 {
				t.Errorf("Shutdown returned %v, with %d certificates", err, issuer.issued.Load())
			}
		})
		require.NoError(t, config.ObtainCertSync(t.Context(), domain))
		synctest.Wait()
		require.ErrorContains(t, config.ObtainCertSync(t.Context(), "other.example"), redislock.ErrClosed.Error())
	})
}

// Unlock names no handle: what it is to release must be clear.
func TestUnlockOfALostLockDoesNotReleaseTheNextHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		storage := certmagiclock.Wrap(&certmagic.FileStorage{Path: t.TempDir()}, locks.LockManager)
		try := storage.(certmagic.TryLocker)
		require.NoError(t, storage.Lock(t.Context(), "name"))
		locks.Lose("certmagic:name")
		time.Sleep(time.Minute)

		second := make(chan error, 1)
		go func() { second <- storage.Lock(t.Context(), "name") }()
		ok, err := try.TryLock(t.Context(), "name")
		require.NoError(t, err)
		require.False(t, ok)
		synctest.Wait()
		require.Empty(t, second, "the first is not done yet")

		require.ErrorIs(t, storage.Unlock(t.Context(), "name"), redislock.ErrLost)
		require.NoError(t, <-second)
		time.Sleep(time.Hour)
		ok, err = certmagiclock.Wrap(nil, locks.Another()).(certmagic.TryLocker).TryLock(t.Context(), "name")
		require.NoError(t, err)
		require.False(t, ok, "the second holds it")
		require.NoError(t, storage.Unlock(t.Context(), "name"))
		require.ErrorIs(t, storage.Unlock(t.Context(), "name"), redislock.ErrNotHeld)

		ok, err = try.TryLock(t.Context(), "name")
		require.NoError(t, err)
		require.True(t, ok)
		require.NoError(t, storage.Unlock(t.Context(), "name"))
	})
}

func TestLeaseIsNotRenewedAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := redislocktest.New(t)
		storage := certmagiclock.Wrap(nil, locks.LockManager)
		renewer := storage.(certmagic.LockLeaseRenewer)
		require.ErrorIs(t, renewer.RenewLockLease(t.Context(), "name", time.Hour), redislock.ErrNotHeld)
		require.NoError(t, storage.Lock(t.Context(), "name"))
		time.Sleep(5 * time.Second)
		require.NoError(t, renewer.RenewLockLease(t.Context(), "name", 6*time.Hour))
		require.Equal(t, 30*time.Second, locks.Client().PTTL(t.Context(), "certmagic:name").Val())
		require.NoError(t, storage.Unlock(t.Context(), "name"))
	})
}
