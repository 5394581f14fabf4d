package redislockui_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/redislock/redislock/ui/survey"
)

func TestMain(m *testing.M) {
	logging.Disable() // of the client: what fails here does so on purpose
	os.Exit(m.Run())
}

func TestAllViewersShareOnePollPerSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		locks.Hold("order:42", time.Hour)
		var browsers []*browser
		for range 20 {
			browsers = append(browsers, openPage(t, page, "key=order:42"))
			time.Sleep(37 * time.Millisecond)
		}
		time.Sleep(10 * time.Second)
		readings := make(map[int64]bool)
		for _, b := range browsers {
			b.mu.Lock()
			require.GreaterOrEqual(t, len(b.views), 9)
			for _, v := range b.views {
				readings[v.At] = true
			}
			b.mu.Unlock()
		}
		require.LessOrEqual(t, len(readings), 13)
	})
}

func TestHolderAndWaitersAreShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t, redislock.WithPrefix("app:"), redislock.WithOwner("billing"))
		held, err := locks.Another().Acquire(t.Context(), "order:42", time.Minute, redislock.WithAutoRenew(redislock.UntilUnlock),
			redislock.WithNote(map[string]string{"job": "nightly"}))
		require.NoError(t, err)
		for range 150 {
			defer locks.Lock(t.Context(), "order:42", time.Minute).Unlock()
		}
		locks.Hold("order:7", time.Hour)
		b := openPage(t, page, "key=app:order:42&rows=1")
		time.Sleep(28 * time.Second) // in the middle of what the plots have as one step
		v := b.newest()
		require.Equal(t, 2, v.Locks)
		require.Equal(t, 150, v.Waiting)
		require.Len(t, v.Rows, 1)
		require.Equal(t, "app:order:42", v.Rows[0].Key, "the longest line comes first")
		require.Equal(t, "billing", v.Rows[0].Holders[0].Owner)
		require.InDelta(t, 28, *v.Rows[0].For, 2)
		require.Equal(t, "app:order:42", v.Longest.Key)
		require.Empty(t, v.Key.Failure)
		require.Len(t, v.Key.Queue, 100)
		require.Equal(t, 150, v.Key.Waiting)
		require.Equal(t, "nightly", v.Key.Holders[0].Note["job"])
		require.Equal(t, 150, *v.Plots.Waiting[len(v.Plots.Waiting)-1])
		require.NotContains(t, b.all(t, page), held.Value())

		require.NoError(t, held.Unlock())
		time.Sleep(5 * time.Second)
		require.Equal(t, 149, b.newest().Key.Waiting)
		own := b.newest().Plots.OwnHandovers
		require.Nil(t, own[0], "from before this process")
		require.Contains(t, own, new(0.2), "one in five seconds")
	})
}

func TestLostLocksAreShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		lock, err := locks.Acquire(t.Context(), "order:42", time.Minute)
		require.NoError(t, err)
		<-lock.Done()
		time.Sleep(time.Minute)
		b := openPage(t, page, "")
		synctest.Wait()
		v := b.newest()
		require.Equal(t, 1, v.Own.Lost)
		require.Len(t, v.Mishaps, 1)
		require.Equal(t, "order:42", v.Mishaps[0].Key)
		require.Contains(t, v.Mishaps[0].Reason, "the lease ran out")
		require.Contains(t, v.Plots.OwnLosses, 1, "although nobody looked then")
	})
}

func TestDeadlocksAreShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t, redislock.WithOwner("billing"))
		one, two := locks.Session(t.Context()), locks.Session(t.Context())
		a, err := locks.Acquire(one, "a", time.Minute)
		require.NoError(t, err)
		_, err = locks.Acquire(two, "b", time.Minute)
		require.NoError(t, err)
		locks.Lock(one, "b", time.Minute)
		time.Sleep(time.Millisecond)
		_, err = locks.Acquire(two, "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrDeadlock)
		info, err := locks.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.NoError(t, locks.Break(t.Context(), "a", info.Holders[0].ID))
		<-a.Done()
		synctest.Wait() // observers hear of it afterwards
		b := openPage(t, page, "")
		synctest.Wait()
		v := b.newest()
		require.Equal(t, 1, v.Own.Deadlocks)
		require.Equal(t, 1, v.Own.Broken)
		require.Len(t, v.Mishaps, 2)
		require.Equal(t, "a", v.Mishaps[1].Key)
		require.Contains(t, v.Mishaps[1].Reason, `"billing" waits for "b", which "billing" has`)
	})
}

func TestWaitGraphIsShown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t, redislock.WithPrefix("app:"))
		process := func(owner string) *redislock.LockManager {
			m, err := redislock.NewLockManager(locks.Client(), redislock.WithPrefix("app:"), redislock.WithOwner(owner))
			require.NoError(t, err)
			t.Cleanup(func() { m.Close() })
			return m
		}
		hold := func(m *redislock.LockManager, key string) *redislock.Lock {
			lock, err := m.Acquire(t.Context(), key, time.Hour)
			require.NoError(t, err)
			return lock
		}
		billing, shipping, web := process("billing"), process("shipping"), process("web")
		hold(billing, "a")
		hold(shipping, "b")
		hold(web, "c")
		hold(web, "d")
		billing.Lock(t.Context(), "a", time.Hour) // a second flow of work, which is none of the first's
		time.Sleep(time.Second)
		billing.Lock(t.Context(), "b", time.Hour)
		time.Sleep(time.Second)
		billing.Lock(t.Context(), "d", time.Hour)
		billing.Lock(t.Context(), "d", time.Hour)
		shipping.Lock(t.Context(), "c", time.Hour)

		b := openPage(t, page, "key=app:a")
		time.Sleep(5 * time.Second)
		key := b.newest().Key
		require.Len(t, key.Chain, 3)
		for i, want := range []struct{ key, owner, wants string }{
			{"app:a", "billing", "app:b"}, {"app:b", "shipping", "app:c"}, {"app:c", "web", ""},
		} {
			require.Equal(t, want.key, key.Chain[i].Key)
			require.Equal(t, want.owner, key.Chain[i].Holder.Owner)
			require.Equal(t, want.wants, key.Chain[i].Wants)
		}
		require.InDelta(t, 6, key.Chain[0].Wait, 2)
		require.Equal(t, 1, key.Chain[0].Others)
		require.False(t, key.Circle)

		web.Lock(t.Context(), "a", time.Hour)
		time.Sleep(3 * time.Second)
		key = b.newest().Key
		require.Len(t, key.Chain, 3)
		require.Equal(t, "app:a", key.Chain[2].Wants)
		require.True(t, key.Circle)
		b.leave()

		b = openPage(t, page, "key=app:d")
		time.Sleep(3 * time.Second)
		require.Len(t, b.newest().Key.Chain, 4, "from outside into the circle")
	})
}

func TestEarlierWaitIsNotAttributedToTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t, redislock.WithOwner("billing"))
		locks.Hold("a", time.Hour)
		other, err := redislock.NewLockManager(locks.Client(), redislock.WithOwner("shipping"))
		require.NoError(t, err)
		defer other.Close()
		other.Lock(t.Context(), "a", time.Hour)
		time.Sleep(5 * time.Second)
		_, err = other.Acquire(t.Context(), "b", time.Hour, redislock.WithNote(map[string]string{"job": "nightly"}))
		require.NoError(t, err)
		b := openPage(t, page, "key=b")
		time.Sleep(3 * time.Second)
		require.NotNil(t, b.newest().Key)
		require.Empty(t, b.newest().Key.Chain)
	})
}

func TestPageReportsThatRedisIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		locks.Hold("order:42", time.Hour)
		b := openPage(t, page, "")
		time.Sleep(3 * time.Second)
		require.Empty(t, b.newest().Failure)
		locks.Down()
		time.Sleep(time.Minute)
		require.NotEmpty(t, b.newest().Failure)
		require.Len(t, b.newest().Rows, 1, "what was known is shown still")
		require.Equal(t, http.StatusBadGateway, get(page, "/locks.json").Code, "scripts get no old news")
		locks.Up()
		time.Sleep(time.Minute)
		require.Empty(t, b.newest().Failure)
		require.Len(t, b.newest().Rows, 1)
	})
}

func TestThePageSaysThatRedisHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		locks.Hold("order:42", time.Hour)
		b := openPage(t, page, "")
		time.Sleep(3 * time.Second)
		locks.Slow(time.Hour)
		time.Sleep(time.Minute)
		for range 60 {
			time.Sleep(time.Second)
			require.NotEmpty(t, b.newest().Failure)
			require.Len(t, b.newest().Rows, 1, "what was known is shown still")
		}
		locks.Slow(0)
		time.Sleep(time.Minute)
		require.Empty(t, b.newest().Failure)
	})
}

func TestAnEventThatWaitedForItsKeyHasTheTimeOfItsSending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		locks.Slow(time.Hour)
		began := time.Now()
		b := openPage(t, page, "key=order:42")
		time.Sleep(6 * time.Second)
		require.NotEmpty(t, b.newest().Key.Failure)
		require.Equal(t, began.Add(5*time.Second).UnixMilli(), b.newest().Now)
	})
}

// The browser calls a reading stale if there is no newer one after a second and seven times its duration.
func TestAReadingTellsWhenTheNextIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		for _, key := range []string{"order:1", "order:2"} { // the page reads their queues, too
			locks.Hold(key, time.Hour)
			defer locks.Lock(t.Context(), key, time.Hour).Unlock()
		}
		time.Sleep(10 * time.Second)
		locks.Slow(500 * time.Millisecond)
		defer locks.Slow(0)
		b := openPage(t, page, "")
		time.Sleep(time.Minute)
		for range 600 {
			time.Sleep(100 * time.Millisecond)
			v := b.newest()
			require.Equal(t, 2, v.Waiting)
			require.Less(t, time.Since(time.UnixMilli(v.At)).Seconds()+v.Took, 1+7*v.Took)
		}
	})
}

func TestPlotsHaveNoGapsWithSparseSamples(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		locks.Hold("order:42", time.Hour)
		locks.Slow(900 * time.Millisecond)
		b := openPage(t, page, "")
		time.Sleep(5 * time.Minute)
		require.Empty(t, b.newest().Failure)
		readings := make(map[int64]bool)
		b.mu.Lock()
		for _, v := range b.views {
			readings[v.At] = true
		}
		b.mu.Unlock()
		require.Less(t, len(readings), 40)
		known := b.newest().Plots.Handovers
		require.NotContains(t, known[len(known)-50:len(known)-6], (*float64)(nil))
	})
}

func TestSearchAndOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t, redislock.WithOwner("Billing"))
		for _, key := range []string{"order:1", "order:2", "reorder:1"} {
			locks.Hold(key, time.Hour)
			time.Sleep(time.Second)
		}
		for query, want := range map[string][]string{
			"sort=key":                        {"order:1", "order:2", "reorder:1"},
			"sort=lease":                      {"order:1", "order:2", "reorder:1"},
			"sort=key&search=order:*":         {"order:1", "order:2"},
			"sort=key&search=billing+ORDER:1": {"order:1", "reorder:1"},
			"search=nothing":                  nil,
		} {
			var found []survey.State
			answer := get(page, "/any/where/locks.json?"+query)
			require.Equal(t, http.StatusOK, answer.Code)
			require.NoError(t, json.Unmarshal(answer.Body.Bytes(), &found), "%s", answer.Body)
			var keys []string
			for _, l := range found {
				keys = append(keys, l.Key)
			}
			require.Equal(t, want, keys, query)
		}
		for _, query := range []string{"sort=size", "rows=0", "rows=1001", "rows=x"} {
			require.Equal(t, http.StatusBadRequest, get(page, "/events?"+query).Code)
		}
	})
}

func TestCloseEndsTheStreams(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		locks.Slow(time.Hour) // also while Redis hangs
		b := openPage(t, page, "key=order:42")
		time.Sleep(time.Second)
		page.Close()
		<-b.gone
		require.Equal(t, http.StatusServiceUnavailable, get(page, "/events").Code)
	})
}

func TestBreakRequiresTheToken(t *testing.T) {
	const token = "0123456789abcdef"
	page, err := redislockui.New(redislockui.WithBreak(token))
	require.NoError(t, err)
	locks := redislocktest.New(t, redislock.WithObserver(page), redislock.WithPrefix("app:"))
	lock, err := locks.Acquire(t.Context(), "order:42", time.Hour)
	require.NoError(t, err)
	info, err := locks.Inspect(t.Context(), "order:42")
	require.NoError(t, err)
	post := func(reason string, change func(*http.Request)) int {
		order, err := json.Marshal(map[string]string{"key": "app:order:42", "holder": info.Holders[0].ID, "reason": reason})
		require.NoError(t, err)
		r := httptest.NewRequest(http.MethodPost, "/locks/break", bytes.NewReader(order))
		r.Header.Set("Authorization", "Bearer "+token)
		if change != nil {
			change(r)
		}
		answer := httptest.NewRecorder()
		page.ServeHTTP(answer, r)
		return answer.Code
	}
	require.Equal(t, http.StatusUnauthorized, post("x", func(r *http.Request) { r.Header.Del("Authorization") }))
	require.Equal(t, http.StatusUnauthorized, post("x", func(r *http.Request) { r.Header.Set("Authorization", "Bearer 0123456789abcdeF") }))
	require.Equal(t, http.StatusForbidden, post("x", func(r *http.Request) { r.Header.Set("Sec-Fetch-Site", "cross-site") }))
	require.Equal(t, http.StatusForbidden, post("x", func(r *http.Request) { r.Header.Set("Origin", "https://evil.example") }))
	require.Equal(t, http.StatusMethodNotAllowed, post("x", func(r *http.Request) { r.Method = http.MethodGet }))
	require.Equal(t, http.StatusBadRequest, post(" ", nil))
	require.NoError(t, lock.Err())
	require.Equal(t, http.StatusNoContent, post("it hangs", nil))
	<-lock.Done()
	require.ErrorIs(t, lock.Err(), redislock.ErrBroken)
	require.ErrorContains(t, lock.Err(), "it hangs")
	require.Equal(t, http.StatusConflict, post("it hangs", nil), "it has it no longer")

	page, _ = observed(t)
	require.Equal(t, http.StatusForbidden, post("x", nil), "without the option the page only looks")
}

func TestAPrefixKeepsANeighboursLocksOffThePage(t *testing.T) {
	const token = "0123456789abcdef"
	client := redislocktest.New(t).Client()
	page, err := redislockui.New(redislockui.WithBreak(token))
	require.NoError(t, err)
	hold := func(opts ...redislock.Option) (order string) {
		m, err := redislock.NewLockManager(client, opts...)
		require.NoError(t, err)
		t.Cleanup(func() { m.Close() })
		_, err = m.Acquire(t.Context(), "job", time.Hour)
		require.NoError(t, err)
		info, err := m.Inspect(t.Context(), "job")
		require.NoError(t, err)
		return fmt.Sprintf(`{"key": %q, "holder": %q, "reason": "it hangs", "token": %q}`, info.Key, info.Holders[0].ID, token)
	}
	own, other := hold(redislock.WithPrefix("prod:"), redislock.WithObserver(page)), hold(redislock.WithPrefix("staging:"))
	listed := get(page, "/locks.json").Body.String()
	require.Contains(t, listed, "prod:job")
	require.NotContains(t, listed, "staging:job")
	for order, want := range map[string]int{own: http.StatusNoContent, other: http.StatusConflict} {
		answer := httptest.NewRecorder()
		page.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/break", strings.NewReader(order)))
		require.Equal(t, want, answer.Code, order)
	}
}

func TestInvalidOptionsAreRejected(t *testing.T) {
	for _, opt := range []redislockui.Option{
		redislockui.WithPattern(""), redislockui.WithBreak("short"),
	} {
		_, err := redislockui.New(opt)
		require.ErrorIs(t, err, redislock.ErrInvalidArgument)
	}
	page, err := redislockui.New(redislockui.WithTitle(`<script>alert(1)</script>`))
	require.NoError(t, err)
	answer := get(page, "/")
	require.NotContains(t, answer.Body.String(), "<script>alert")
	require.Contains(t, answer.Header().Get("Content-Security-Policy"), "default-src 'none'")
	require.Equal(t, http.StatusBadGateway, get(page, "/locks.json?key="+url.QueryEscape("a")).Code, "it has no manager")
}
