package partitions

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// programIPs are the addresses of the two programs. Every partition runs between them.
var programIPs = [2]string{"127.3.0.1", "127.3.0.2"}

// nobody is the keeper of a key at which the programs take turns.
const nobody = -1

// A key is wanted by both programs all the time. Its keeper holds it until the lock is lost, as a leader does, and any
// other holder only briefly. So each fault meets renewed locks and waiters on both sides.
type key struct {
	name    string
	keeper  int
	locks   [2]*redislock.Lock // each program's, while it works under it
	granted [2]time.Time       // when each program's latest grant came
}

// A tally counts grants.
type tally struct {
	grants        int
	takeovers     int // of the key that the first program keeps on the first master
	secondHolders int // while the other program held the key
}

func (a tally) since(b tally) tally {
	return tally{a.grants - b.grants, a.takeovers - b.takeovers, a.secondHolders - b.secondHolders}
}

func (a tally) String() string {
	return fmt.Sprintf("grants: %d, second holders: %d", a.grants, a.secondHolders)
}

// programs are two managers that compete for keys.
type programs struct {
	keys []*key

	mu    sync.Mutex // guards total, and what changes in the keys
	total tally
}

func startPrograms(t *testing.T, s *site, opts []redislock.Option) *programs {
	p := new(programs)
	for _, tag := range []string{"b", "c", "a"} { // one for each master of a cluster
		for _, keeper := range []int{0, 1, nobody} {
			p.keys = append(p.keys, &key{name: fmt.Sprintf("{%s}%d", tag, len(p.keys)), keeper: keeper})
		}
	}
	opts = append(slices.Clip(opts), redislock.WithLogger(slog.New(slog.DiscardHandler)))
	for program, ip := range programIPs {
		client := s.client(ip)
		t.Cleanup(func() { _ = client.Close() })
		m, err := redislock.NewLockManager(client, opts...)
		require.NoError(t, err)
		var workers sync.WaitGroup
		t.Cleanup(func() {
			workers.Wait()
			_ = m.Close()
		})
		for _, k := range p.keys {
			workers.Go(func() { p.compete(t, m, program, k) })
		}
	}
	return p
}

// compete takes a key again and again, until the test ends. Errors are what the faults are there to cause.
func (p *programs) compete(t *testing.T, m *redislock.LockManager, program int, k *key) {
	hold := func(ctx context.Context) error {
		lock := redislock.FromContext(ctx)
		p.enter(t, program, k, lock)
		defer p.leave(program, k)
		time.Sleep(300 * time.Millisecond)
		// A master that is cut off takes writes only briefly, and the automatic renewals alone often miss that time.
		for ; program == k.keeper && ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
			_ = lock.Extend(ctx, ttl)
		}
		return nil
	}
	for ctx := t.Context(); ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		_ = m.Do(ctx, k.name, ttl, hold, redislock.WithAutoRenew(redislock.UntilUnlock), redislock.WithWaitTimeout(3*time.Second))
	}
}

func (p *programs) enter(t *testing.T, program int, k *key, lock *redislock.Lock) {
	p.mu.Lock()
	defer p.mu.Unlock()
	k.locks[program], k.granted[program] = lock, time.Now()
	p.total.grants++
	if k == p.keys[0] && program != k.keeper {
		p.total.takeovers++
	}
	if other := k.locks[1-program]; held(other) && held(lock) {
		p.total.secondHolders++
		if p.total.secondHolders == 1 {
			t.Logf("two holders of %s at %s: program %d has it for %v more",
				k.name, time.Now().Format(time.StampMilli), 1-program, time.Until(other.ValidUntil()))
		}
	}
}

func (p *programs) leave(program int, k *key) {
	p.mu.Lock()
	defer p.mu.Unlock()
	k.locks[program] = nil
}

// held goes by the clock too, since a busy machine can delay the notice of a lease's end.
func held(l *redislock.Lock) bool {
	return l != nil && l.Err() == nil && time.Now().Before(l.ValidUntil())
}

func (p *programs) tally() tally {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.total
}

// awaitWork waits until each keeper has new leases on its keys, and both programs have had all others.
func (p *programs) awaitWork(t *testing.T) {
	began := time.Now()
	await(t, func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, k := range p.keys {
			for program, l := range k.locks {
				renewed := held(l) && l.ValidUntil().After(began.Add(ttl))
				if k.keeper == program && !renewed || k.keeper == nobody && k.granted[program].Before(began) {
					return fmt.Errorf("program %d does not get %s", program, k.name)
				}
			}
		}
		return nil
	})
}
