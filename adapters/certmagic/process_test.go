package certmagiclock_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strconv"
	"testing"
	"time"

	"github.com/caddyserver/certmagic"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	certmagiclock "github.com/redislock/redislock/adapters/certmagic"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestMain(m *testing.M) { redistest.Main(m, serve) }

// serve is an instance with its certificates in the folder that the first line names. For each
// further line it obtains the certificate of that domain, and answers how often it has
// asked the authority so far.
func serve(addr string, lines *bufio.Scanner, out io.Writer) error {
	lines.Scan()
	locks, err := redislock.NewLockManager(redis.NewClient(&redis.Options{Addr: addr}))
	if err != nil {
		return err
	}
	issuer := &authority{meanwhile: takes(20 * time.Millisecond)}
	config, cache := newConfig(certmagiclock.Wrap(&certmagic.FileStorage{Path: lines.Text()}, locks), issuer)
	defer cache.Stop()
	for lines.Scan() {
		if err := config.ObtainCertSync(context.Background(), lines.Text()); err != nil {
			return err
		}
		fmt.Fprintln(out, issuer.asked.Load())
	}
	return lines.Err()
}

func TestThreeProcessesObtainACertificateOnce(t *testing.T) {
	server, dir := redistest.Start(t), t.TempDir()
	var all []*redistest.Process
	for range 3 {
		instance := server.StartProcess()
		instance.Tell(dir)
		all = append(all, instance)
	}
	certificates := redistest.Rounds(t, 3)
	for n := range certificates {
		require.Equal(t, n+1, redistest.Sum(all, "shop-"+strconv.Itoa(n)+".example"))
	}
	t.Logf("%d certificates, and the authority was asked for each once", certificates)
}
