package troubles

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

func TestWarningOfLongDials(t *testing.T) {
	vanish := func(w *world) {
		w.own.network.each(func(c *conn) { _ = c.Close() })
		w.servers.nodes[0].gone.Store(true)
	}
	refuse := func(answer string) func(*world) { return func(w *world) { w.servers.outage.Store(&answer) } }
	down := refuse("CLUSTERDOWN The cluster is down")
	for name, c := range map[string]struct {
		topology   topology
		shortDials bool
		trouble    func(*world)
		warnings   int
	}{
		"a master vanishes":   {cluster, false, vanish, 1},
		"a master hangs":      {cluster, false, func(w *world) { w.servers.nodes[0].hung.Store(true) }, 1},
		"the cluster is down": {cluster, false, down, 1},
		"short dials":         {cluster, true, vanish, 0},
		"no cluster":          {single, false, refuse("LOADING Redis is loading the dataset in memory"), 0},
		"healthy":             {cluster, false, func(*world) {}, 0},
		"far away":            {cluster, false, func(w *world) { w.own.network.roundTrip.Store(int64(400 * time.Millisecond)) }, 0},
		"a slot migrates":     {cluster, false, refuse("TRYAGAIN Multiple keys request during rehashing of slot"), 0},
		"a wrong password":    {cluster, false, refuse("WRONGPASS invalid username-password pair or user is disabled."), 0},
		"no password":         {cluster, false, refuse("NOAUTH Authentication required."), 0},
		"too many clients":    {cluster, false, refuse("ERR max number of clients reached"), 0},
		"silent connections":  {cluster, false, func(w *world) { w.own.network.each(func(c *conn) { c.silent.Store(true) }) }, 0},
		"brief outages": {cluster, false, func(w *world) {
			w.background.Go(func() {
				for range 3 {
					down(w)
					time.Sleep(1500 * time.Millisecond)
					w.servers.outage.Store(nil)
					time.Sleep(4 * time.Second)
				}
			})
		}, 0},
	} {
		for _, patience := range []time.Duration{200 * time.Millisecond, 10 * time.Second} {
			t.Run(fmt.Sprint(name, "/", patience), func(t *testing.T) {
				log := adaptertest.DefaultTranscript(t)
				synctest.Test(t, func(t *testing.T) {
					s, err := startServers(c.topology)
					require.NoError(t, err)
					w := &world{t: t, ctx: t.Context(), topology: c.topology, servers: s, shortDials: c.shortDials}
					const poolSize = 200 // so that no request waits for a connection
					w.own = w.start("own", poolSize, func(redis.UniversalClient) {})
					w.other = w.own
					defer w.end()
					m, err := w.own.newManager() // with the default log
					require.NoError(t, err)
					defer m.Close()
					require.NoError(t, m.Do(w.ctx, "{a}earlier", ttl, nothing))
					time.Sleep(time.Second) // for requests in the background

					c.trouble(w)
					for second := range 20 {
						w.background.Go(func() {
							ctx, cancel := context.WithTimeout(w.ctx, patience)
							defer cancel()
							_ = m.Do(ctx, fmt.Sprint("{a}", second), ttl, nothing)
						})
						time.Sleep(time.Second)
						if second >= 6 {
							require.Equal(t, c.warnings, strings.Count(log.String(), "DialTimeout to 1s and DialerRetries to 1"))
						}
					}
				})
			})
		}
	}
}
