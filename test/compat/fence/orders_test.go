package fence_test

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/fence"
)

// A holder that has lost its lock and its successor write at the same time, their
// transactions interleaved in every order, step by step. The early one looks before its
// check, so its snapshot may be an old one.
func TestTransactionsInEveryOrder(t *testing.T) {
	const early, late = 33, 34
	variants := []struct {
		again bool   // the early one has written before, so that the row of its token is there
		end   string // of the late one
	}{{false, "commit"}, {true, "commit"}, {false, "rollback"}}
	inEachDatabase(t, 0, func(t *testing.T, d *database) {
		both, refused := 0, 0
		for _, variant := range variants {
			for _, order := range interleaved(4, 2) {
				story := fmt.Sprintf("%+v %v", variant, order)
				log := d.log(t, t.Name()+" "+story)
				want := []int64{}
				if variant.again {
					require.NoError(t, log.write(early))
					want = append(want, early)
				}
				first := newHolder(log, early, "look", "check", "add", "commit")
				second := newHolder(log, late, "check", "add "+variant.end)
				for _, isFirst := range order {
					if isFirst {
						first.step()
					} else {
						second.step()
					}
					settle(t, d, first, second)
				}
				for _, h := range []*holder{first, second} {
					close(h.orders)
					<-h.gone
					if h.committed {
						want = append(want, h.token)
					}
				}

				// Whatever the order was, the late one comes last and has seen the early one.
				story += fmt.Sprintf(": early: %v, late: %v", first.err, second.err)
				tokens, err := log.read()
				require.NoError(t, err)
				require.Equal(t, want, tokens, story)
				require.True(t, second.err == nil || toRepeat(second.err), story)
				if first.err != nil && !toRepeat(first.err) {
					require.ErrorIs(t, first.err, fence.ErrStale, story)
					require.True(t, second.committed, story)
				}
				if second.committed && first.committed {
					both++
				} else if second.committed && first.err != nil {
					refused++
				}
			}
		}
		require.NotZero(t, both, "never did both commit")
		require.NotZero(t, refused, "never was one refused")
	})
}

// interleaved returns all orders of a steps of one and b steps of another.
func interleaved(a, b int) (orders [][]bool) {
	if a+b == 0 {
		return [][]bool{nil}
	}
	if a > 0 {
		for _, rest := range interleaved(a-1, b) {
			orders = append(orders, append([]bool{true}, rest...))
		}
	}
	if b > 0 {
		for _, rest := range interleaved(a, b-1) {
			orders = append(orders, append([]bool{false}, rest...))
		}
	}
	return orders
}

// A holder takes the steps of its transaction as it is told, and stops at the first error.
type holder struct {
	token     int64
	orders    chan struct{}
	done      chan struct{} // has a value for each step that was taken
	gone      chan struct{}
	underWay  int // steps that have been ordered and not been taken
	committed bool
	err       error
}

func newHolder(log *databaseLog, token int64, steps ...string) *holder {
	h := &holder{
		token:  token,
		orders: make(chan struct{}, len(steps)),
		done:   make(chan struct{}, len(steps)),
		gone:   make(chan struct{}),
	}
	go func() {
		defer close(h.gone)
		var tx *sql.Tx
		for range h.orders {
			if h.err == nil {
				if tx == nil {
					tx, h.err = log.begin()
				}
				for part := range strings.FieldsSeq(steps[0]) {
					if h.err == nil {
						h.err = h.take(part, log, tx)
					}
				}
				if h.err != nil && tx != nil {
					_ = tx.Rollback()
				}
				steps = steps[1:]
			}
			h.done <- struct{}{}
		}
	}()
	return h
}

func (h *holder) take(step string, log *databaseLog, tx *sql.Tx) error {
	switch step {
	case "look":
		_, err := log.text(tx)
		return err
	case "check":
		return log.check(tx, h.token)
	case "add":
		return log.add(tx, h.token)
	case "commit":
		err := tx.Commit()
		h.committed = err == nil
		return err
	}
	return tx.Rollback()
}

func (h *holder) step() {
	h.underWay++
	h.orders <- struct{}{}
}

// settle returns when both have taken their steps, or one has and the other waits for it
// in the database.
func settle(t *testing.T, d *database, holders ...*holder) {
	t.Helper()
	asked := time.Now()
	for deadline := asked.Add(patience); ; {
		busy := 0
		for _, h := range holders {
			for h.underWay > 0 && len(h.done) > 0 {
				<-h.done
				h.underWay--
			}
			if h.underWay > 0 {
				busy++
			}
		}
		if busy == 0 {
			return
		}
		if busy == 1 && time.Since(asked) > 2*time.Millisecond { // most steps are over by then
			if d.isWaiting(t) {
				return
			}
			asked = time.Now()
		}
		require.True(t, time.Now().Before(deadline), "the transactions hang")
		time.Sleep(100 * time.Microsecond)
	}
}

func (d *database) isWaiting(t *testing.T) bool {
	t.Helper()
	if d.waiting == "" {
		return false
	}
	var n int
	require.NoError(t, d.QueryRow(d.waiting).Scan(&n))
	return n > 0
}
