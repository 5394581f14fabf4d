package suite

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/auth"
	"github.com/stretchr/testify/require"
)

// autoPipeliner returns go-redis's stand-in for a client that sends every call in a pipeline.
func autoPipeliner(g *ground) redis.UniversalClient {
	client := newClient(g, nil)
	pipeliner, err := client.AutoPipeline()
	if err != nil {
		panic(err)
	}
	return closingBoth{pipeliner, client}
}

// closingBoth closes the client as well, which its AutoPipeliner leaves open.
type closingBoth struct {
	redis.UniversalClient
	client *redis.Client
}

func (c closingBoth) Close() error { return errors.Join(c.UniversalClient.Close(), c.client.Close()) }

// A looking hook does what programs do that trace and count: it asks each command for all
// that it can be asked, before and after, and changes nothing.
type lookingHook struct{ commands, dials atomic.Int64 }

func (h *lookingHook) look(cmd redis.Cmder) {
	h.commands.Add(1)
	text := cmd.Name() + cmd.FullName() + cmd.String()
	for _, arg := range cmd.Args() {
		text += fmt.Sprint(arg)
	}
	if text == "" || errors.Is(cmd.Err(), redis.ErrClosed) && len(cmd.Args()) == 0 {
		panic("a command without anything")
	}
}

func (h *lookingHook) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		h.dials.Add(1)
		return next(ctx, network, addr)
	}
}

func (h *lookingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		h.look(cmd)
		defer h.look(cmd)
		return next(ctx, cmd)
	}
}

func (h *lookingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			h.look(cmd)
			defer h.look(cmd)
		}
		if err := next(ctx, cmds); err != nil {
			return fmt.Errorf("as the hook saw it: %w", err)
		}
		return nil
	}
}

func startHooked(t *testing.T, g *ground, on *topology) {
	hook := new(lookingHook)
	on.connectsBy(func() redis.UniversalClient {
		client := newClient(g, nil)
		client.AddHook(hook)
		return client
	})
	on.looksBy(t, newClient(g, nil))
	t.Cleanup(func() { require.Positive(t, hook.commands.Load()*hook.dials.Load(), "the hook has seen nothing") })
}

// startHookedCluster has hooks on the client, and on those of the servers.
func startHookedCluster(t *testing.T, g *ground, on *topology) {
	hook, nodes := new(lookingHook), new(lookingHook)
	on.connectsBy(func() redis.UniversalClient {
		client := clusterClient(g, nil)
		client.AddHook(hook)
		client.OnNewNode(func(node *redis.Client) { node.AddHook(nodes) })
		return client
	})
	on.looksBy(t, clusterClient(g, nil))
	t.Cleanup(func() { require.Positive(t, hook.commands.Load()*nodes.commands.Load(), "the hooks have seen nothing") })
}

// A limiter refuses each so many-th request while refuses is above 0, and all while open is true.
type limiter struct {
	refuses int64
	open    atomic.Bool
	asked   atomic.Int64
}

var errLimited = errors.New("the limiter refuses")

func (l *limiter) Allow() error {
	if n := l.asked.Add(1); l.open.Load() || l.refuses > 0 && n%l.refuses == 0 {
		return errLimited
	}
	return nil
}

func (l *limiter) ReportResult(error) {}

// A rotation is a user whose password is another one each few connections. Those that there
// are stay as they are.
type rotation struct {
	t     *testing.T
	admin *redis.Client
	user  string

	mu        sync.Mutex
	n         int // connections
	listeners map[auth.CredentialsListener]bool
}

func rotating(set func(o *redis.Options, r *rotation)) func(*testing.T, *ground, *topology) {
	return func(t *testing.T, g *ground, on *topology) {
		r := &rotation{t: t, admin: newClient(g, nil), user: "rotating", listeners: make(map[auth.CredentialsListener]bool)}
		t.Cleanup(func() { r.admin.Close() })
		on.connectsBy(func() redis.UniversalClient {
			return newClient(g, func(o *redis.Options) {
				o.ConnMaxLifetime = 200 * time.Millisecond // so that there are many
				set(o, r)
			})
		})
		on.looksBy(t, newClient(g, nil))
		t.Cleanup(func() {
			r.mu.Lock()
			defer r.mu.Unlock()
			require.Greater(t, r.n, 10, "the password was never changed")
		})
	}
}

func (r *rotation) password() string { return fmt.Sprint("password-", r.n/5) }

func (r *rotation) next() (user, password string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.n%5 == 0 {
		if err := r.admin.Do(ctx, "acl", "setuser", r.user, "reset", "on", ">"+r.password(), "allkeys", "allchannels", "+@all").Err(); err != nil {
			r.t.Error(err)
		}
	}
	password = r.password()
	r.n++
	return r.user, password
}

// Subscribe is of a redis StreamingCredentialsProvider, which tells connections of new passwords.
func (r *rotation) Subscribe(listener auth.CredentialsListener) (auth.Credentials, auth.UnsubscribeFunc, error) {
	user, password := r.next()
	credentials := auth.NewBasicCredentials(user, password)
	r.mu.Lock()
	others := make([]auth.CredentialsListener, 0, len(r.listeners))
	for other := range r.listeners {
		others = append(others, other)
		delete(r.listeners, other) // each connection is told once
	}
	r.listeners[listener] = true
	r.mu.Unlock()
	for _, other := range others {
		if other != listener {
			go other.OnNext(credentials)
		}
	}
	return credentials, func() error {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.listeners, listener)
		return nil
	}, nil
}
