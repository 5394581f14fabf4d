package queue

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/testsupport/platform"
)

// Each caller or request must cost the same however many there are, because all this work is done under the one mutex.
// Quadratic work would take at least ten times as long. The test measures processor time, since the machine may be
// busy.
func TestWorkIsNotQuadraticInCallers(t *testing.T) {
	if testing.Short() {
		t.Skip("too heavy for -short")
	}
	const many, limit = 100_000, 10 * time.Second
	within := func(t *testing.T) func() {
		began, n := processorTime(t), 0
		return func() {
			if n++; n%100 > 0 {
				return
			}
			if took := processorTime(t) - began; took > limit {
				t.Fatalf("not done after %v", took)
			}
		}
	}
	// crowd makes very many callers ask for a key that was just found taken, before any can wait for it in Redis.
	crowd := func(t *testing.T) (*Backend, *line) {
		check := within(t)
		m, l := newOfflineBackend(t, "key")
		ln := l.line
		m.Mu.Lock()
		ln.Remove(l.Lease)
		ln.Contended = time.Now().Add(time.Hour)
		ln.ensureWait().timer.Init(&m.Mu, func() {}) // a timer that triggers no recheck
		m.Mu.Unlock()
		for range many {
			lockOf(m, "key", time.Hour)
			check()
		}
		require.Equal(t, many, ln.Length)
		return m, ln
	}

	t.Run("callers who are held back", func(t *testing.T) { crowd(t) })

	t.Run("callers who fail one after another", func(t *testing.T) {
		m, ln := crowd(t)
		check := within(t)
		m.Mu.Lock()
		defer m.Mu.Unlock()
		for ln.first() != nil {
			m.tryUnsubscribed(ln)
			o := m.Servers[0].WithdrawAll()[0]
			o.Cmd = pipeline.NewCommand()
			o.kind.complete(m, o, m.Servers[0], errs.ErrInvalidArgument, time.Now())
			check()
		}
	})

	t.Run("releases in batches", func(t *testing.T) {
		m, l := newOfflineBackend(t, "key")
		check := within(t)
		m.Mu.Lock()
		defer m.Mu.Unlock()
		s := m.Servers[0]
		for range many {
			m.submit(&op{kind: opRelease, ticket: l, release: releaseFree})
		}
		for s.Backlog() > 0 {
			require.LessOrEqual(t, len(s.Take().Requests), pipeline.MaxBatch)
			check()
		}
	})

	t.Run("requests that are withdrawn", func(t *testing.T) {
		m, l := newOfflineBackend(t, "key")
		m.Mu.Lock()
		defer m.Mu.Unlock()
		s := m.Servers[0]
		ops := make([]*op, many)
		for i := range ops {
			ops[i] = &op{kind: opRelease, ticket: l}
			m.submit(ops[i])
		}
		check := within(t)
		for _, o := range ops {
			require.True(t, s.Withdraw(o))
			require.False(t, s.Withdraw(o))
			check()
		}
		require.Zero(t, s.Backlog())
	})
}

func processorTime(t *testing.T) time.Duration {
	used, err := platform.CPUTime()
	require.NoError(t, err)
	return used
}

// When very many callers join a line, they are sent one batch at a time, each after the previous one was answered.
func TestManyJoinsAreSentOneBatchAtATime(t *testing.T) {
	m, l := newOfflineBackend(t, "key")
	m.Mu.Lock()
	defer m.Mu.Unlock()
	s, ln := m.Servers[0], l.line
	ln.slot.ready = true
	for range 5 * pipeline.MaxBatch / 2 {
		addUnsent(m, ln)
	}
	m.sendUnsent(ln, time.Now())
	var seqs []uint64
	for _, n := range []int{pipeline.MaxBatch, pipeline.MaxBatch, pipeline.MaxBatch / 2} {
		require.Equal(t, n, s.Backlog())
		for _, o := range s.Take().Requests {
			seqs = append(seqs, o.ticket.Seq)
			o.Cmd = pipeline.NewCommand()
			o.Cmd.SetVal([]any{int64(1795315007927870)})
			ln.ensureWait().recheckAt = time.Now()
			o.kind.complete(m, o, s, nil, time.Now())
		}
	}
	require.Zero(t, s.Backlog())
	require.IsIncreasing(t, seqs)
}

// Extensions wait neither behind a large backlog of other requests, nor for the answers to them. And they do not starve
// that backlog.
func TestExtensionsAreSentBeforeBacklog(t *testing.T) {
	m, l := newOfflineBackend(t, "key")
	m.Mu.Lock()
	defer m.Mu.Unlock()
	for range 10 * pipeline.MaxBatch {
		m.submit(&op{kind: opRelease, ticket: l, release: releaseFree})
	}
	extension := &op{kind: opExtend, ticket: l, extension: lock.Extension{TTL: time.Minute, Answer: make(chan error, 1)}}
	m.submit(extension)
	require.True(t, slices.Equal([]*op{extension}, m.Servers[0].Take().Requests))

	extension = &op{kind: opExtend, ticket: l, extension: lock.Extension{TTL: time.Minute, Answer: make(chan error, 1)}}
	m.submit(extension)
	next := m.Servers[0].Take().Requests
	require.Same(t, extension, next[0])
	require.Equal(t, 1+pipeline.MaxBatch, len(next))
}
