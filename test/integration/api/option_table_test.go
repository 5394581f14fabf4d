package api

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/test/integration/harness"
)

// An optionTable has the cells of the table "Which option goes with which call" in docs/calls.md, by row and column.
type optionTable map[string]map[string]string

const clashColumn = "not together with"

func readOptionTable(t *testing.T) optionTable {
	t.Helper()
	page, err := os.ReadFile("../../../docs/calls.md")
	require.NoError(t, err)
	_, section, found := strings.Cut(string(page), "## Which option goes with which call\n")
	require.True(t, found)
	var rows [][]string
	for line := range strings.Lines(regexp.MustCompile(`(?m)(^\|.*\n)+`).FindString(section)) {
		cells := regexp.MustCompile(` *\| *`).Split(strings.ReplaceAll(line, "`", ""), -1)
		rows = append(rows, cells[1:len(cells)-1])
	}
	table := make(optionTable)
	for _, row := range rows[2:] {
		require.Len(t, row, len(rows[0]))
		table[row[0]] = make(map[string]string)
		for i, column := range rows[0][1:] {
			table[row[0]][column] = row[i+1]
		}
	}
	return table
}

// allows reports whether the table lets a call have all these options, on a manager that is of all these kinds.
func (table optionTable) allows(t *testing.T, call tableCall, kinds, options []string) bool {
	t.Helper()
	for _, row := range slices.Concat(kinds, options) {
		for _, column := range append([]string{call.column}, kinds...) {
			if column == row {
				continue
			}
			require.Contains(t, []string{"yes", "no", "ignored"}, table[row][column], "row %s, column %s", row, column)
			if table[row][column] == "no" {
				return false
			}
		}
	}
	// Pairs are tried in both orders, so each option's row has to name the other.
	if len(options) == 2 && slices.Contains(strings.Split(table[options[0]][clashColumn], ", "), options[1]) {
		return false
	}
	if slices.Contains(options, "WithTrustedResult") && !strings.Contains(call.name, "Do") {
		return false
	}
	return !strings.Contains(call.name, "Try") || !slices.Contains(options, "WithWaitTimeout")
}

var tableOptions = map[string]redislock.LockOption{
	"WithAutoRenew":     redislock.WithAutoRenew(time.Hour),
	"WithLossMargin":    redislock.WithLossMargin(time.Second),
	"WithWaitTimeout":   redislock.WithWaitTimeout(time.Second),
	"WithTrustedResult": redislock.WithTrustedResult(),
	"WithYield":         redislock.WithYield(),
	"WithMinHold":       redislock.WithMinHold(time.Second),
	"WithLinger":        redislock.WithLinger(10 * time.Millisecond),
	"WithReentry":       redislock.WithReentry(),
	"WithNote":          redislock.WithNote(map[string]string{"job": "42"}),
	"WithProclaim":      redislock.WithProclaim("address"),
	"WithSteal":         redislock.WithSteal("0123456789ab"),
	"WithValue":         redislock.WithValue("value"),
}

// A tableCall acquires and releases a free key.
type tableCall struct {
	column, name string
	run          func() error
}

// tableCalls returns every call that takes lock options. The lock for Resume comes from lender.
func tableCalls(t *testing.T, m, lender *redislock.LockManager, newKey func() string, opts []redislock.LockOption) []tableCall {
	const ttl = time.Minute
	work := func(context.Context) error { return nil }
	newKeys := func() []string { return []string{newKey(), newKey()} }
	unlock := func(l *redislock.Lock, err error) error {
		if err != nil {
			return err
		}
		return l.Unlock()
	}
	await := func(l *redislock.Lock) error { return unlock(l, l.Wait().Err) }
	return []tableCall{
		{"Do", "Do", func() error { return m.Do(ctx, newKey(), ttl, work, opts...) }},
		{"Do", "Lock", func() error { return await(m.Lock(ctx, newKey(), ttl, opts...)) }},
		{"Do", "Acquire", func() error { return unlock(m.Acquire(ctx, newKey(), ttl, opts...)) }},
		{"Do", "TryLock", func() error { return unlock(m.TryLock(ctx, newKey(), ttl, opts...)) }},
		{"Do", "TryDo", func() error {
			ran, err := m.TryDo(ctx, newKey(), ttl, work, opts...)
			assert.Equal(t, err == nil, ran)
			return err
		}},
		{"RDo", "RDo", func() error { return m.RDo(ctx, newKey(), ttl, work, opts...) }},
		{"RDo", "RLock", func() error { return await(m.RLock(ctx, newKey(), ttl, opts...)) }},
		{"RDo", "TryRLock", func() error { return unlock(m.TryRLock(ctx, newKey(), ttl, opts...)) }},
		{"Semaphore", "Semaphore.Do", func() error { return m.Semaphore(newKey(), 2).Do(ctx, 1, ttl, work, opts...) }},
		{"Semaphore", "Semaphore.Acquire", func() error { return unlock(m.Semaphore(newKey(), 2).Acquire(ctx, 1, ttl, opts...)) }},
		{"Semaphore", "Semaphore.TryAcquire", func() error { return unlock(m.Semaphore(newKey(), 2).TryAcquire(ctx, 1, ttl, opts...)) }},
		{"DoAll", "DoAll", func() error { return m.DoAll(ctx, newKeys(), ttl, work, opts...) }},
		{"DoAll", "LockAll", func() error { return await(m.LockAll(ctx, newKeys(), ttl, opts...)) }},
		{"DoAll", "TryLockAll", func() error { return unlock(m.TryLockAll(ctx, newKeys(), ttl, opts...)) }},
		{"Once", "Once", func() error {
			c := new(cache)
			_, err := redislock.Once(ctx, m, newKey(), ttl, c.get, c.load, opts...)
			return err
		}},
		{"Lead", "Lead", func() error { return m.Lead(ctx, newKey(), ttl, work, opts...) }},
		{"Lead", "Elector", func() error { return leadBriefly(m.Elector(newKey(), ttl, opts...)) }},
		{"Resume", "Resume", func() error {
			lent := harness.Acquire(t, lender, newKey(), ttl)
			require.NoError(t, lent.Detach())
			return unlock(m.Resume(ctx, lent.Handle(), ttl, opts...))
		}},
	}
}

// leadBriefly runs an elector for a second, and returns nil if it leads by then.
func leadBriefly(e *redislock.Elector) error {
	running, stop := context.WithCancel(ctx)
	result := make(chan error)
	go func() { result <- e.Run(running) }()
	time.Sleep(time.Second)
	led := e.IsLeader()
	stop()
	if err := <-result; !led || !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// A tableManager is a manager of some of the table's kinds, "quorum" and "polling".
type tableManager struct {
	*redislock.LockManager
	kinds  []string
	server *miniredis.Miniredis   // its first server
	lender *redislock.LockManager // a manager on that server alone, whose locks have handles
}

// withTableManager runs a test in a bubble.
func withTableManager(t *testing.T, kinds []string, test func(*testing.T, tableManager)) {
	var opts []redislock.Option
	if slices.Contains(kinds, "polling") {
		opts = append(opts, redislock.WithPolling(100*time.Millisecond))
	}
	if !slices.Contains(kinds, "quorum") {
		harness.InBubbleOf(t, &harness.Bubble{Own: opts}, func(t *testing.T, b *harness.Bubble) {
			test(t, tableManager{b.Manager, kinds, b.Server, b.Manager})
		})
		return
	}
	harness.InQuorumBubble(t, 3, func(t *testing.T, q *harness.QuorumBubble) {
		p := q.Process(opts...)
		lender, err := redislock.NewLockManager(p.Ways[0].Client)
		require.NoError(t, err)
		defer lender.Close()
		test(t, tableManager{p.LockManager, kinds, q.Servers[0], lender})
	})
}

// check makes every call with these options, and compares the outcome with the table.
func (table optionTable) check(t *testing.T, m tableManager, options ...string) {
	t.Helper()
	var opts []redislock.LockOption
	for _, name := range options {
		opts = append(opts, tableOptions[name])
	}
	keys := 0
	newKey := func() string {
		keys++
		return strings.Join(options, "") + strconv.Itoa(keys)
	}
	for _, call := range tableCalls(t, m.LockManager, m.lender, newKey, opts) {
		if table.allows(t, call, m.kinds, options) {
			assert.NoError(t, call.run(), "%s with %v", call.name, options)
		} else {
			assert.ErrorIs(t, call.run(), redislock.ErrInvalidArgument, "%s with %v", call.name, options)
		}
	}
}

func TestOptionTableHasEveryOption(t *testing.T) {
	files, err := filepath.Glob("../../../*.go")
	require.NoError(t, err)
	var declared []string
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, match := range regexp.MustCompile(`(?m)^func (With\w+)\(.*\) LockOption`).FindAllSubmatch(source, -1) {
			declared = append(declared, string(match[1]))
		}
	}
	require.ElementsMatch(t, declared, slices.Collect(maps.Keys(tableOptions)))
	require.ElementsMatch(t, append(declared, "quorum", "polling"), slices.Collect(maps.Keys(readOptionTable(t))))
}

func TestOptionTableSaysWhatCallsRefuse(t *testing.T) {
	harness.SkipIfShort(t)
	table := readOptionTable(t)
	for name, kinds := range map[string][]string{"plain": nil, "quorum": {"quorum"}, "polling": {"polling"}, "both": {"quorum", "polling"}} {
		t.Run(name, func(t *testing.T) {
			withTableManager(t, kinds, func(t *testing.T, m tableManager) {
				table.check(t, m)
				for option := range tableOptions {
					table.check(t, m, option)
				}
			})
		})
	}
}

func TestOptionTableSaysWhichOptionsClash(t *testing.T) {
	harness.SkipIfShort(t)
	table := readOptionTable(t)
	withTableManager(t, nil, func(t *testing.T, m tableManager) {
		for first := range tableOptions {
			for second := range tableOptions {
				if first != second {
					table.check(t, m, first, second)
				}
			}
		}
	})
}

func TestOptionTableSaysWhereLingeringIsIgnored(t *testing.T) {
	row := readOptionTable(t)["WithLinger"]
	for column, kinds := range map[string][]string{"Do": nil, "quorum": {"quorum"}, "polling": {"polling"}} {
		withTableManager(t, kinds, func(t *testing.T, m tableManager) {
			// No key lingers while a new token counter is ahead of the clock.
			require.NoError(t, harness.Acquire(t, m.LockManager, "first", time.Minute).Unlock())
			time.Sleep(time.Second)

			require.NoError(t, harness.Acquire(t, m.LockManager, "key", time.Minute, tableOptions["WithLinger"]).Unlock())
			synctest.Wait()
			assert.Equal(t, row[column] == "yes", m.server.Exists("key"), "whether the key lingers in column %s", column)
		})
	}
}
