package adaptertest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// This file has what an adapter supplies to RequireContract, and the verdict. scene.go plays one cell.

// A Rule is one of those in docs/adapters.md, "When a lock is lost".
type Rule string

const (
	// RuleA is broken if the piece is reported as done although a step of it is not.
	RuleA Rule = "A"

	// RuleB is broken if a step is done twice, if a second step begins in an instance that does not hold the lock, or if
	// work that heeds its context is left to run to its end without the lock.
	RuleB Rule = "B"

	// RuleC is broken if the piece is cut short or never done, although Redis was away for 3 s at most.
	RuleC Rule = "C"

	// Impossible is the Rule of an Exception whose cells cannot be staged. They are not played.
	Impossible Rule = "impossible"
)

// A Fault is what happens to Redis or the lock, once in a cell. When Redis forgets, it forgets all keys and tells nobody.
type Fault string

const (
	NoFault         Fault = "no fault"
	ForgottenBefore Fault = "forgotten before"     // as soon as the lock is granted; a leader's, when the piece is due
	ForgottenDuring Fault = "forgotten during"     // 1 s before the first renewal
	ForgottenAtEnd  Fault = "forgotten at the end" // 100 ms before the first step ends
	AwayWhenDue     Fault = "away when due"        // connections are refused for 3 s, and the keys stay
	AwayDuring      Fault = "away during"          // likewise, over the first renewal
	AwayAtEnd       Fault = "away at the end"      // likewise, from 100 ms before the first step ends
	ErrorsWhenDue   Fault = "errors when due"      // as AwayWhenDue, but Redis answers with LOADING, and then with BUSY
	ErrorsAtEnd     Fault = "errors at the end"    // likewise, as AwayAtEnd
	Silent          Fault = "silent"               // for 2 s longer than the lease, within the first step
	Broken          Fault = "broken"               // by an operator, during the first step
)

// A Kind is what the work does when its context ends.
type Kind string

const (
	ReturnsError   Kind = "returns the error"
	ReturnsNil     Kind = "stops and returns nil"
	StopsSlowly    Kind = "stops slowly and returns nil" // it cleans up for 2 s
	WritesNothing  Kind = "stops and writes nothing"     // as ReturnsNil, but the handler never responds; see Adapter.Responds
	IgnoresContext Kind = "ignores its context"
	AsksWhenDone   Kind = "asks Err when it is done" // as for a log record; it ignores the answer
)

// A Cell is one situation.
type Cell struct {
	Fault Fault
	Rival bool // the piece is also delivered to a second instance, 10 ms after the fault
	Kind  Kind
}

// Has reports whether the cell's fault is one of these.
func (c Cell) Has(faults ...Fault) bool { return slices.Contains(faults, c.Fault) }

// LosesLock reports whether the cell's fault takes the lock away.
func (c Cell) LosesLock() bool {
	return c.Has(ForgottenBefore, ForgottenDuring, ForgottenAtEnd, Silent, Broken)
}

// Heeds reports whether the cell's work stops when its context ends.
func (c Cell) Heeds() bool { return c.Kind != IgnoresContext && c.Kind != AsksWhenDone }

// HidesStop reports whether the cell's work stops, and then claims a success.
func (c Cell) HidesStop() bool { return c.Kind == ReturnsNil || c.Kind == StopsSlowly }

// An Adapter describes one piece of work under an adapter: a task, a request, a scheduled run, a set of migrations.
type Adapter struct {
	// Lease is that of the adapter's lock. The first step takes one and a half leases and 3 s.
	Lease time.Duration

	// Key is the key of the lock, or a pattern as for KEYS. The managers have no prefix.
	Key string

	// TwoSteps says that the adapter has a say between two parts of the piece, as between two migrations. The piece then
	// calls Instance.Work and, unless that fails, Instance.Next.
	TwoSteps bool

	// Retried says that a client or a supervisor repeats the delivery. The suite then does so every 2 s, for at most five
	// leases, until the piece is reported as done, and once more at the end, as after a lost response.
	Retried bool

	// Responds says that the work is a handler that writes a response. It must write none if the cell's kind is WritesNothing.
	Responds bool

	// Start sets up what the instances of one cell share, such as a database. It runs in the cell's synctest bubble, whose
	// clock is at midnight, so nothing may wait for a socket. What it and the instances start must end in t.Cleanup.
	Start func(t *testing.T, cell Cell) Service

	Exceptions []Exception
}

// A Service is the program that uses the adapter, in one cell.
type Service struct {
	// Instance starts an instance: the first at midnight, and a rival 1 s later. The piece is due 2 s after midnight.
	//
	// deliver hands the piece to that instance and waits for the outcome. It reports whether the framework or the client
	// now takes the piece for done. It runs in a goroutine of its own, so it must not call t.Fatal or require.
	Instance func(Instance) (deliver func() (done bool))

	// Lasted, if set, returns how often the effect of a step (0 or 1) is in the service's storage when the cell is over.
	// Set it if a step that has run to its end can be undone, as in a transaction. Otherwise each such run counts.
	Lasted func(step int) int
}

// An Instance is what the suite gives to one instance of the service.
type Instance struct {
	IsRival bool
	Locks   *redislock.LockManager
	Redis   *redis.Client // of the locks' Redis, with its faults; for data that is to be spared, use redislocktest.New

	// Work is the user's code. Call it with the context that the adapter provides, and treat its result as a user would.
	Work func(context.Context) error

	// Next is the second step, which takes a second. See Adapter.TwoSteps.
	Next func(context.Context) error
}

// An Exception names cells in which an adapter does not keep a rule: the framework makes that impossible, or the same
// happens without the adapter. Each of these cells fails if it does keep the rule, so an exception cannot be too wide or
// outlive its reason. docs/adapters.md lists the exceptions for users.
type Exception struct {
	Rule   Rule
	When   func(Cell) bool
	Reason string

	// ByChance says that a race or a random pause decides. The cells then pass either way.
	ByChance bool
}

// NoContext is the exception of an adapter that cannot give the work a context.
func NoContext(reason string) Exception {
	return Exception{Rule: Impossible, When: func(c Cell) bool { return c.Kind != IgnoresContext }, Reason: reason}
}

// RequireContract plays each fault, with and without a rival, on several kinds of work, and judges the adapter by rules A
// to C. Each cell is a subtest in fake time, on a Redis in memory. One that fails prints what happened when.
// adapters/cron/contract_test.go is an example.
func RequireContract(t *testing.T, adapter Adapter) {
	for _, e := range adapter.Exceptions {
		if e.Reason == "" {
			t.Fatalf("an exception to rule %s has no reason", e.Rule)
		}
	}
	for _, cell := range cells(adapter) {
		exceptions := slices.DeleteFunc(slices.Clone(adapter.Exceptions), func(e Exception) bool { return !e.When(cell) })
		if slices.ContainsFunc(exceptions, func(e Exception) bool { return e.Rule == Impossible }) {
			continue
		}
		t.Run(cell.name(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				breaches, story := play(t, adapter, cell)
				for _, complaint := range verdict(breaches, exceptions) {
					t.Error(complaint)
				}
				if t.Failed() {
					t.Log("what happened:\n" + story)
				}
			})
		})
	}
}

func cells(adapter Adapter) (all []Cell) {
	for _, fault := range []Fault{NoFault, ForgottenBefore, ForgottenDuring, ForgottenAtEnd,
		AwayWhenDue, AwayDuring, AwayAtEnd, ErrorsWhenDue, ErrorsAtEnd, Silent, Broken} {
		kinds := []Kind{ReturnsError, IgnoresContext} // under a lock that stands, a stop breaks rule C however it ends
		switch {
		case Cell{Fault: fault}.LosesLock():
			kinds = append(kinds, ReturnsNil, StopsSlowly, AsksWhenDone)
		case fault == NoFault: // a rival may interrupt the work
			kinds = append(kinds, ReturnsNil)
		}
		if adapter.Responds && slices.Contains(kinds, ReturnsNil) {
			kinds = append(kinds, WritesNothing)
		}
		for _, rival := range []bool{false, true} {
			for _, kind := range kinds {
				all = append(all, Cell{fault, rival, kind})
			}
		}
	}
	return all
}

func (c Cell) name() string {
	company := "alone"
	if c.Rival {
		company = "rival"
	}
	return fmt.Sprintf("%s/%s/%s", c.Fault, company, c.Kind)
}

// verdict compares the rules that a cell has broken with its exceptions.
func verdict(breaches map[Rule]string, exceptions []Exception) (complaints []string) {
	for rule, how := range breaches {
		if !slices.ContainsFunc(exceptions, func(e Exception) bool { return e.Rule == rule }) {
			complaints = append(complaints, fmt.Sprintf("rule %s is broken: %s", rule, how))
		}
	}
	for _, e := range exceptions {
		if breaches[e.Rule] == "" && !e.ByChance {
			complaints = append(complaints, fmt.Sprintf("rule %s is kept, so this exception does not apply: %s", e.Rule, e.Reason))
		}
	}
	slices.Sort(complaints)
	return complaints
}
