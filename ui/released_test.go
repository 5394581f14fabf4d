package redislockui_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/redislocktest"
	redislockui "github.com/redislock/redislock/ui"
)

// The routes and JSON fields in this file were released up to c00b2994. Others may be added, but these may not change.

// request returns the answer to a request that lasts at most half a second.
func request(t *testing.T, page http.Handler, method, path string) *httptest.ResponseRecorder {
	ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
	defer cancel()
	answer := httptest.NewRecorder()
	page.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, method, path, nil))
	return answer
}

func TestReleasedRoutesStillExist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, _ := breakable(t)
		for _, route := range []struct {
			method, path string
			status       int
			contentType  string
		}{
			{"GET", "", 200, "text/html"},
			{"HEAD", "", 200, "text/html"},
			{"GET", "page.js", 200, "javascript"},
			{"GET", "plot.js", 200, "javascript"},
			{"GET", "page.css", 200, "text/css"},
			{"GET", "icon.svg", 200, "image/svg+xml"},
			{"GET", "locks.json", 200, "application/json"},
			{"GET", "locks.json?key=a", 200, "application/json"},
			{"GET", "locks.json?search=a&sort=waiting", 200, "application/json"},
			{"GET", "locks.json?sort=held", 200, "application/json"},
			{"GET", "locks.json?sort=lease", 200, "application/json"},
			{"GET", "locks.json?sort=size", 400, "text/plain"},
			{"GET", "events?key=a&search=a&sort=key&rows=1000", 200, "text/event-stream"},
			{"GET", "locks.json?key_display=a", 200, "application/json"},
			{"GET", "locks.json?key_display=%22a%22...%230123456789abcdef", 404, "text/plain"},
			{"GET", "events?key_display=a", 200, "text/event-stream"},
			{"POST", "break", 401, "text/plain"},
			{"GET", "break", 405, "text/plain"},
			{"POST", "locks.json", 405, "text/plain"},
			{"GET", "index.html", 404, "text/plain"},
		} {
			for _, mount := range []string{"/", "/admin/locks/"} {
				answer := request(t, page, route.method, mount+route.path)
				require.Equal(t, route.status, answer.Code, "%v", route)
				require.Contains(t, answer.Header().Get("Content-Type"), route.contentType, "%v", route)
			}
		}
		require.JSONEq(t, "[]", get(page, "/locks.json").Body.String())
	})
}

func TestReleasedTokenFieldStillBreaksALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, locks := breakable(t)
		hold(t, locks.LockManager, "key")
		info, err := locks.Inspect(t.Context(), "key")
		require.NoError(t, err)
		order := fmt.Sprintf(`{"key": "key", "holder": %q, "reason": "it hangs", "token": %q}`, info.Holders[0].ID, breakToken)
		answer := httptest.NewRecorder()
		page.ServeHTTP(answer, httptest.NewRequest(http.MethodPost, "/break", strings.NewReader(order)))
		require.Equal(t, http.StatusNoContent, answer.Code, answer.Body.String())
	})
}

// addFields adds "path:type" for each value in a JSON document. The elements of an array have the array's path.
func addFields(fields map[string]bool, path string, value any) {
	switch v := value.(type) {
	case map[string]any:
		for name, each := range v {
			addFields(fields, path+"."+name, each)
		}
	case []any:
		for _, each := range v {
			addFields(fields, path+"[]", each)
		}
	default:
		fields[fmt.Sprintf("%s:%T", path, v)] = true
	}
}

func TestReleasedJSONFieldsStillExist(t *testing.T) {
	const (
		party  = "id:string owner:string host:string pid:float64 mode:string weight:float64 since:string"
		holder = party + " left_seconds:float64 token:float64 note.job:string"
		state  = "key:string free:bool mode:string held_seconds:float64 waiting:float64 at:string"
		marks  = " held_at_least:bool leader:bool possible_deadlock:bool"
		rest   = " free_in_seconds:float64 min_hold_id:string"
		odd    = " key_base64:string key_display:string"
	)
	released := map[string]string{
		"list[]": state + marks + rest + odd, "list[].holders[]": holder,
		"one": state + rest + odd + " limit:float64 possible_deadlock:bool", "one.holders[]": holder + " foreign:bool", "one.queue[]": party,
		"event": "at:float64 now:float64 took_seconds:float64 failure:string locks:float64 waiting:float64 " +
			"contended:float64 handovers:float64 found:float64 can_break:bool possible_deadlocks[]:string",
		"event.rows[]": state + marks + rest, "event.rows[].holders[]": holder,
		"event.longest": state,
		"event.key":     state + " circle:bool failure:string", "event.key.holders[]": holder, "event.key.queue[]": party,
		"event.key.chain[]": "key:string wants:string wait_seconds:float64 others:float64", "event.key.chain[].holder": holder,
		"event.plots": "end:float64 step:float64 waiting[]:float64 handovers[]:float64 own_handovers[]:float64 own_losses[]:float64",
		"event.own": "held:float64 waiting:float64 oldest_wait_seconds:float64 acquired:float64 extended_late:float64 " +
			"lost:float64 broken:float64 deadlocks:float64",
		"event.mishaps[]": "at:string key:string id:string reason:string held_seconds:float64",
	}
	synctest.Test(t, func(t *testing.T) {
		page, locks := observed(t)
		playEverything(t, locks)
		fields := make(map[string]bool)
		add := func(path, text string) {
			var document any
			require.NoError(t, json.Unmarshal([]byte(text), &document), text)
			addFields(fields, path, document)
		}
		watch := func(times int) {
			for range times {
				for line := range strings.Lines(request(t, page, "GET", "/events?key=a").Body.String()) {
					if data, ok := strings.CutPrefix(line, "data: "); ok {
						add("event", data)
					}
				}
			}
		}
		watch(8)
		add("list", get(page, "/locks.json").Body.String())
		for _, key := range []string{"a", "permits", "foreign", "bad%ff", "two%0Alines"} {
			add("one", get(page, "/locks.json?key="+key).Body.String())
		}
		locks.Down()
		watch(60)
		locks.Up()
		for path, names := range released {
			for name := range strings.FieldsSeq(names) {
				require.True(t, fields[path+"."+name], "%s.%s is not among %v", path, name, fields)
			}
		}
	})
}

func TestReleasedJSONFieldOfAnUnlistedKeyStillExists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, _ := observed(t)
		require.Contains(t, request(t, page, "GET", "/events?key_display=%22a%22...%230123456789abcdef").Body.String(), `"unlisted":true`)
	})
}

func TestReleasedJSONFieldsOfTheRestartGuardStillExist(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		page, err := redislockui.New()
		require.NoError(t, err)
		another, _ := adaptertest.Guarded(t, time.Minute)
		another(redislock.WithObserver(page)).Lock(t.Context(), "key", time.Minute)
		time.Sleep(20 * time.Second)
		for _, path := range []string{"/locks.json", "/locks.json?key=key"} {
			require.Regexp(t, `"paused_seconds": ?\d`, get(page, path).Body.String(), path)
		}
		events := request(t, page, "GET", "/events").Body.String()
		require.Regexp(t, `"restart_guard":\{[^}]*"left_seconds":\d`, events)
		require.Regexp(t, `"restart_guard":\{[^}]*"all_keys":true`, events)
	})
}

// playEverything brings about a state in which the page has a value for every other field.
func playEverything(t *testing.T, locks *redislocktest.Manager) {
	note := redislock.WithNote(map[string]string{"job": "nightly"})
	<-hold(t, locks.LockManager, "lost", redislock.WithAutoRenew(time.Hour)).Done()
	billing, shipping := process(t, locks, "billing"), process(t, locks, "shipping")
	hold(t, billing, "a", note)
	hold(t, shipping, "b", note)
	hold(t, shipping, "c", note)
	billing.Lock(t.Context(), "b", time.Hour)
	time.Sleep(time.Second)
	billing.Lock(t.Context(), "c", time.Hour)
	shipping.Lock(t.Context(), "a", time.Hour)
	_, err := locks.Semaphore("permits", 3).Acquire(t.Context(), 2, time.Hour)
	require.NoError(t, err)
	require.NoError(t, locks.Client().Set(t.Context(), "foreign", "value", time.Hour).Err())
	require.NoError(t, hold(t, billing, "bad\xff", redislock.WithMinHold(time.Hour)).Unlock())
	gone := process(t, locks, "gone") // it never records the age of its lock
	hold(t, gone, "two\nlines")
	require.NoError(t, gone.Close())
	for _, m := range []*redislock.LockManager{process(t, locks, "leader"), process(t, locks, "standby")} {
		go m.Lead(t.Context(), "led", time.Minute, func(ctx context.Context) error { <-ctx.Done(); return nil })
	}
	time.Sleep(6 * time.Second) // until the cycle counts as a possible deadlock
}
