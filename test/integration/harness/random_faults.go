package harness

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
)

// A Holding is how long a lock was held, as its holder was entitled to believe.
type Holding struct {
	Mode     redislock.Mode
	Weight   int64
	Token    int64
	From, To time.Time
}

// RequireCompatible checks that no two holdings overlap that exclude each other, that no more
// permits were held than there are, and that tokens rise from writers to whoever follows.
func RequireCompatible(t *testing.T, holdings []Holding, limit int64) {
	t.Helper()
	slices.SortFunc(holdings, func(a, b Holding) int {
		return cmp.Or(a.From.Compare(b.From), cmp.Compare(a.Token, b.Token))
	})
	var open []Holding
	highest := int64(0) // of those who were alone
	for _, next := range holdings {
		if !next.To.After(next.From) {
			continue // it was over at once: others may have come before and after it in the same instant
		}
		open = slices.DeleteFunc(open, func(x Holding) bool { return !next.From.Before(x.To) })
		weight := next.Weight
		for _, x := range open {
			require.True(t, x.Mode == next.Mode && x.Mode != redislock.Exclusive, "%+v beside %+v", next, x)
			weight += x.Weight
		}
		if next.Mode == redislock.Permits {
			require.LessOrEqual(t, weight, limit)
		}
		require.Greater(t, next.Token, highest, "%+v", next)
		if next.Mode == redislock.Exclusive {
			highest = next.Token
		}
		open = append(open, next)
	}
}

// hurt has connections go silent and subscriptions end, until the given time: one after up to so many ms,
// and for as many.
func hurt(processes []*Bubble, random *rand.Rand, end time.Time, every, deaf int) {
	for time.Now().Before(end) {
		time.Sleep(time.Duration(random.IntN(every)) * time.Millisecond)
		// Nothing that holds up who connects: the client holds a mutex meanwhile, for
		// which fake time does not wait.
		switch p := processes[random.IntN(len(processes))]; {
		case random.IntN(2) == 0:
			p.SilenceNow()
		case p.Ear.Load() != nil:
			p.Deafen()
			time.Sleep(time.Duration(random.IntN(deaf)) * time.Millisecond)
			p.Deaf.Store(false)
		}
	}
}

// RequireAllOver waits until what nobody could clear away has ended, and checks that nothing is left.
func RequireAllOver(t *testing.T, processes []*Bubble, seed uint64) {
	t.Helper()
	synctest.Sleep(3 * time.Minute)
	require.Equal(t, []string{protocol.FenceKey}, processes[0].Keys(), "seed %d", seed)
	for _, p := range processes {
		s := p.Manager.Stats()
		require.Zero(t, s.Held+s.Waiting+s.Requests, "%+v", s)
	}
}

// A Trouble is what callers of several processes go through who want the same key.
type Trouble struct {
	Processes int
	Callers   []int // of each, the process
	Lasts     time.Duration
	Every     int // see hurt
	Deaf      int
	Fewest    int // of the holdings that it has to come to
}

// GoThrough has each caller call use again and again, which returns nil where it has not got the key. All holdings have to be
// compatible, and nothing may be left.
func (c Trouble) GoThrough(t *testing.T, seed uint64, use func(m *redislock.LockManager, random *rand.Rand) *Holding) {
	InBubble(t, func(t *testing.T, b *Bubble) {
		processes := []*Bubble{b}
		for len(processes) < c.Processes {
			processes = append(processes, b.Another(t))
		}
		var callers, faults sync.WaitGroup
		var mu sync.Mutex
		var holdings []Holding
		end := time.Now().Add(c.Lasts)
		for i, process := range c.Callers {
			m, random := processes[process].Manager, rand.New(rand.NewPCG(seed, uint64(i)))
			callers.Go(func() {
				for time.Now().Before(end) {
					if x := use(m, random); x != nil {
						mu.Lock()
						holdings = append(holdings, *x)
						mu.Unlock()
					}
				}
			})
		}
		random := rand.New(rand.NewPCG(seed, 100))
		faults.Go(func() { hurt(processes, random, end, c.Every, c.Deaf) })
		callers.Wait()
		faults.Wait()
		RequireCompatible(t, holdings, 5)
		require.Greater(t, len(holdings), c.Fewest)
		RequireAllOver(t, processes, seed)
	})
}

// Finish has the holder unlock, or die: once in so many times.
func (x *Holding) Finish(l *redislock.Lock, random *rand.Rand, dies int) *Holding {
	x.To = l.ValidUntil()
	if random.IntN(dies) > 0 {
		x.To = slices.MinFunc([]time.Time{x.To, time.Now()}, time.Time.Compare)
		_ = l.Unlock()
	}
	return x
}
