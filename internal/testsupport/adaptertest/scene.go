package adaptertest

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

const (
	first, rival = "first", "rival" // the instances

	shortOutage = 3 * time.Second
	lastMoment  = 100 * time.Millisecond // of the first step
	cleanUp     = 2 * time.Second        // of work that stops slowly
	rivalDelay  = 10 * time.Millisecond
	retryPause  = 2 * time.Second
)

// A scene is one cell of RequireContract while it is played.
type scene struct {
	Adapter
	Cell
	t     *testing.T
	site  *redislocktest.Manager // its own manager is the operator's
	admin *redis.Client
	began time.Time
	ids   sync.Map // for each instance, how the owner values of its manager begin

	refusal              refusal // of the instances' clients
	due, begun, striking atomic.Bool
	struck               chan struct{} // closed after the fault

	mu       sync.Mutex // guards what follows
	outage   time.Time  // when the present one began, or zero
	finished [2]int     // for each step, the runs that have reached their end
	reported bool       // whether a delivery has reported the piece as done
	breaches map[Rule]string
	story    strings.Builder
}

// play returns how each rule was first broken, and all that has happened. It must run in a bubble.
func play(t *testing.T, adapter Adapter, cell Cell) (breaches map[Rule]string, story string) {
	site := redislocktest.New(t, redislock.WithLogger(slog.New(slog.DiscardHandler)))
	s := &scene{Adapter: adapter, Cell: cell, t: t, site: site, admin: site.Client(), began: time.Now(),
		struck: make(chan struct{}), breaches: make(map[Rule]string)}
	service := adapter.Start(t, cell)
	toFirst := s.start(service, first)
	time.Sleep(time.Second)
	var deliveries sync.WaitGroup
	if cell.Rival {
		toRival := s.start(service, rival)
		deliveries.Go(func() {
			select {
			case <-s.struck:
				time.Sleep(rivalDelay)
				s.insist(toRival)
			case <-time.After(5 * s.Lease): // judge says that the fault has not come
			}
		})
	}
	time.Sleep(time.Second)
	s.due.Store(true)
	s.strike(AwayWhenDue, ErrorsWhenDue)
	s.strikeIfGranted()
	deliveries.Go(func() { s.insist(toFirst) })
	s.await(deliveries.Wait)
	time.Sleep(shortOutage + retryPause)
	if s.Retried {
		s.await(func() { toFirst() })
	}
	s.judge(service)
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.breaches), s.story.String()
}

// await calls f, and fails the test if it hangs. The bubble would not notice, because locks are renewed for ever.
func (s *scene) await(f func()) {
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		f()
	}()
	select {
	case <-returned:
	case <-time.After(20 * s.Lease):
		s.mu.Lock()
		defer s.mu.Unlock()
		s.t.Fatalf("a delivery hangs:\n%s", &s.story)
	}
}

// start starts an instance, and returns a deliver whose reports are judged.
func (s *scene) start(service Service, name string) (deliver func() bool) {
	client, data := s.site.Client(), s.site.Client()
	client.AddHook(&s.refusal)
	data.AddHook(&s.refusal)
	if name == first && s.Fault == ForgottenBefore {
		client.AddHook(afterReply(s.strikeIfGranted))
	}
	locks := Manager(s.t, client, redislock.WithLogger(slog.New(slog.DiscardHandler)))
	probe, err := locks.TryLock(s.t.Context(), "probe", time.Second) // a name from WithOwner is among what Redis forgets
	must(s.t, err)
	id, _, _ := strings.Cut(probe.Value(), ".")
	s.ids.Store(name, id+".")
	must(s.t, probe.Unlock())
	plain := service.Instance(Instance{
		IsRival: name == rival,
		Locks:   locks,
		Redis:   data,
		Work:    func(ctx context.Context) error { return s.work(ctx, name) },
		Next:    func(ctx context.Context) error { return s.next(ctx, name) },
	})
	return func() bool {
		done := plain()
		s.note("%s reports done: %t", name, done)
		s.mu.Lock()
		s.reported = s.reported || done
		incomplete := s.finished[0] == 0 || s.TwoSteps && s.finished[1] == 0
		s.mu.Unlock()
		if done && incomplete {
			s.breach(RuleA, "%s reports the piece as done, and it is not", name)
		}
		return done
	}
}

// insist delivers the piece, as often as the adapter's clients would.
func (s *scene) insist(deliver func() bool) {
	for end := time.Now().Add(5 * s.Lease); !deliver() && s.Retried && time.Now().Before(end); {
		time.Sleep(retryPause)
	}
}

// work is the first step. The fault strikes its first run.
func (s *scene) work(ctx context.Context, name string) error {
	s.note("%s begins step 0", name)
	isFirstRun := !s.begun.Swap(true)
	early, whole := s.Lease/3-time.Second, s.Lease*3/2+3*time.Second
	if !s.pass(ctx, early) {
		return s.stop(ctx, name, 0)
	}
	if isFirstRun {
		s.strike(NoFault, ForgottenDuring, AwayDuring, Silent, Broken)
	}
	if !s.pass(ctx, whole-early-lastMoment) {
		return s.stop(ctx, name, 0)
	}
	if s.Heeds() && s.lacksLock(name) {
		s.breach(RuleB, "%s works on without the lock, and its context has not ended", name)
	}
	if isFirstRun {
		s.strike(ForgottenAtEnd, AwayAtEnd, ErrorsAtEnd)
	}
	if !s.pass(ctx, lastMoment) {
		return s.stop(ctx, name, 0)
	}
	return s.finish(ctx, name, 0)
}

// next is the second step.
func (s *scene) next(ctx context.Context, name string) error {
	if !s.pass(ctx, 0) {
		return s.stop(ctx, name, 1)
	}
	s.note("%s begins step 1", name)
	if s.lacksLock(name) {
		s.breach(RuleB, "%s begins the next step without the lock", name)
	}
	if !s.pass(ctx, time.Second) {
		return s.stop(ctx, name, 1)
	}
	return s.finish(ctx, name, 1)
}

// pass works for d, and reports whether the work goes on.
func (s *scene) pass(ctx context.Context, d time.Duration) bool {
	if !s.Heeds() {
		time.Sleep(d)
		return true
	}
	select { // without a call of Err, by which an adapter could tell more easily that the work has stopped
	case <-ctx.Done():
		return false
	default:
	}
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (s *scene) stop(ctx context.Context, name string, step int) error {
	s.note("%s stops in step %d", name, step)
	if !s.LosesLock() {
		s.breach(RuleC, "%s is cut short: %v", name, context.Cause(ctx))
	}
	switch s.Kind {
	case ReturnsError:
		return ctx.Err()
	case StopsSlowly:
		time.Sleep(cleanUp)
	}
	return nil
}

func (s *scene) finish(ctx context.Context, name string, step int) error {
	s.note("%s finishes step %d", name, step)
	if s.Kind == AsksWhenDone {
		s.note("its context's error is %v", ctx.Err())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished[step]++
	return nil
}

// judge looks at what is left when all deliveries are over.
func (s *scene) judge(service Service) {
	if !s.striking.Load() {
		s.t.Error("the fault has not come: the work has not got that far, or Adapter.Key is wrong")
	}
	s.mu.Lock()
	done, reported := s.finished, s.reported
	s.mu.Unlock()
	for step, times := range done {
		if step == 1 && !s.TwoSteps {
			break
		}
		if service.Lasted != nil {
			times = service.Lasted(step)
		}
		if times == 0 && reported {
			s.breach(RuleA, "the piece is reported as done, and step %d is not", step)
		}
		if times > 1 {
			s.breach(RuleB, "step %d is done %d times", step, times)
		}
		if times == 0 && !s.LosesLock() {
			s.breach(RuleC, "step %d is never done", step)
		}
	}
	if s.Fault == NoFault && !reported {
		s.t.Error("even without a fault, no delivery reports the piece as done")
	}
}

func (s *scene) strikeIfGranted() {
	if s.Fault == ForgottenBefore && s.due.Load() && !s.striking.Load() && len(s.locksOf(first)) > 0 {
		s.strike(ForgottenBefore)
	}
}

// strike lets the cell's fault happen, if it is one of these and has not happened yet.
func (s *scene) strike(now ...Fault) {
	if !s.Has(now...) || s.striking.Swap(true) {
		return
	}
	defer close(s.struck)
	s.note("fault: %s", s.Fault)
	switch s.Fault {
	case ForgottenBefore, ForgottenDuring, ForgottenAtEnd:
		if err := s.admin.FlushAll(context.Background()).Err(); err != nil {
			s.t.Error(err)
		}
	case AwayWhenDue, AwayDuring, AwayAtEnd:
		s.interrupt(shortOutage, s.site.Down, s.site.Up)
	case ErrorsWhenDue, ErrorsAtEnd:
		s.interrupt(shortOutage, func() { s.refusal.set(loading) }, func() { s.refusal.set("") })
		time.AfterFunc(shortOutage/6, func() { s.refusal.set(busy) })
	case Silent:
		s.interrupt(s.Lease+2*time.Second, func() { s.site.Slow(time.Hour) }, func() { s.site.Slow(0) })
	case Broken:
		held := s.locksOf(first)
		if len(held) == 0 {
			s.t.Errorf("the work runs without a lock on %q", s.Key)
		}
		for _, key := range held {
			info, err := s.site.Inspect(context.Background(), key)
			if err == nil {
				err = s.site.Break(context.Background(), key, info.Holders[0].ID)
			}
			if err != nil {
				s.t.Error(err)
			}
		}
	}
}

// interrupt begins an outage that lasts for d.
func (s *scene) interrupt(d time.Duration, begin, end func()) {
	s.setOutage(time.Now())
	begin()
	time.AfterFunc(d, func() {
		end()
		s.setOutage(time.Time{})
		s.note("Redis is back")
	})
}

func (s *scene) setOutage(since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outage = since
}

// lacksLock asks Redis whether an instance is without the lock. In an outage, the lease decides.
func (s *scene) lacksLock(name string) bool {
	s.mu.Lock()
	outage := s.outage
	s.mu.Unlock()
	if !outage.IsZero() {
		return time.Since(outage) > s.Lease
	}
	return len(s.locksOf(name)) == 0
}

// locksOf returns the keys that an instance holds.
func (s *scene) locksOf(name string) []string {
	keys, err := s.admin.Keys(context.Background(), s.Key).Result()
	if err != nil {
		s.t.Error(err)
	}
	id, _ := s.ids.Load(name)
	return slices.DeleteFunc(keys, func(key string) bool {
		return !strings.HasPrefix(s.admin.Get(context.Background(), key).Val(), id.(string))
	})
}

func (s *scene) note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(&s.story, "%8.3f s  %s\n", time.Since(s.began).Seconds(), fmt.Sprintf(format, args...))
}

func (s *scene) breach(rule Rule, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.breaches[rule] == "" {
		s.breaches[rule] = fmt.Sprintf(format, args...)
	}
}
