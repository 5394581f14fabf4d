package certmagiclock_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/caddyserver/certmagic"
	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	certmagiclock "github.com/redislock/redislock/adapters/certmagic"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
)

// A bucket is a storage with credentials in an exported field.
type bucket struct {
	certmagic.Storage
	SecretKey string
}

type namedBucket struct{ bucket }

func (namedBucket) String() string { return "bucket of certificates" }
func (namedBucket) Close() error   { return errClosed }

var errClosed = errors.New("closed")

func TestWrappedStorageShowsNoCredentials(t *testing.T) {
	locks, inner := redislocktest.New(t), bucket{&certmagic.FileStorage{Path: t.TempDir()}, "made-up secret"}
	for name, storage := range map[string]certmagic.Storage{"bucket of certificates": namedBucket{inner}, "certmagiclock_test.bucket": inner} {
		wrapped := certmagiclock.Wrap(storage, locks.LockManager)
		var log bytes.Buffer
		logger := zap.New(zapcore.NewCore(zapcore.NewJSONEncoder(zapcore.EncoderConfig{}), zapcore.AddSync(&log), zap.InfoLevel))
		require.NoError(t, certmagic.CleanStorage(t.Context(), wrapped, certmagic.CleanStorageOptions{Logger: logger}))
		require.Contains(t, log.String(), name)
		require.NoError(t, json.NewEncoder(&log).Encode(wrapped))
		fmt.Fprintf(&log, "%+v", wrapped)
		require.NotContains(t, log.String(), inner.SecretKey)
	}
}

func TestWrappedStorageCanBeClosed(t *testing.T) {
	require.Equal(t, errClosed, certmagiclock.Wrap(namedBucket{}, nil).(io.Closer).Close())
	require.NoError(t, certmagiclock.Wrap(bucket{}, nil).(io.Closer).Close())
}

func TestSplitVoteIsAnErrorNotAConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wrapped := certmagiclock.Wrap(bucket{}, adaptertest.SplitQuorum(t, "certmagic:name"))
		locked, err := wrapped.(certmagic.TryLocker).TryLock(t.Context(), "name")
		require.False(t, locked)
		require.ErrorContains(t, err, "vote")
	})
}
