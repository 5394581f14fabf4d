package redislockui_test

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/redislock/redislock/ui/survey"
)

// A view is what the tests read of an event.
type view struct {
	At, Now        int64
	Took           float64 `json:"took_seconds"`
	Failure        string
	Locks, Waiting int
	Found          int
	Missing        string
	Away           string `json:"nodes_away"`
	WaitingUnknown bool   `json:"waiting_unknown"`
	PauseUnknown   bool   `json:"pause_unknown"`
	Rows           []survey.State
	Deadlocks      []string `json:"possible_deadlocks"`
	Longest        *survey.State
	Guard          *struct {
		Left    float64 `json:"left_seconds"`
		AllKeys bool    `json:"all_keys"`
	} `json:"restart_guard"`
	Key *struct {
		survey.State
		Failure string
		Chain   []struct {
			Key, Wants string
			Holder     survey.Party
			Wait       float64 `json:"wait_seconds"`
			Others     int
		}
		Circle bool
	}
	Plots struct {
		Waiting      []*int
		Handovers    []*float64
		OwnHandovers []*float64 `json:"own_handovers"`
		OwnLosses    []int      `json:"own_losses"`
	}
	Own     *struct{ Held, Lost, Broken, Deadlocks int }
	Mishaps []struct{ Key, Reason string }
}

// A browser has the events that it was sent.
type browser struct {
	t     *testing.T
	leave context.CancelFunc
	gone  chan struct{} // closed when its stream has ended

	mu     sync.Mutex
	header http.Header
	buffer bytes.Buffer
	views  []view
}

func (b *browser) Header() http.Header { return b.header }

func (b *browser) WriteHeader(int) {}

func (b *browser) Write(data []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buffer.Write(data)
}

// Flush ends an event.
func (b *browser) Flush() {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, data, found := strings.Cut(b.buffer.String(), "data: ")
	require.True(b.t, found)
	var v view
	require.NoError(b.t, json.Unmarshal([]byte(data), &v))
	b.views = append(b.views, v)
	b.buffer.Reset()
}

// newest returns the last event.
func (b *browser) newest() view {
	b.mu.Lock()
	defer b.mu.Unlock()
	require.NotEmpty(b.t, b.views)
	return b.views[len(b.views)-1]
}

// openPage has a browser look at the page until it leaves, or the test ends.
func openPage(t *testing.T, page http.Handler, query string) *browser {
	ctx, leave := context.WithCancel(t.Context())
	b := &browser{t: t, leave: leave, gone: make(chan struct{}), header: make(http.Header)}
	go func() {
		defer close(b.gone)
		page.ServeHTTP(b, httptest.NewRequestWithContext(ctx, http.MethodGet, "/locks/events?"+query, nil))
	}()
	return b
}

// observed returns a page, and a manager that has it.
func observed(t *testing.T, opts ...redislock.Option) (*redislockui.Page, *redislocktest.Manager) {
	page, err := redislockui.New()
	require.NoError(t, err)
	return page, redislocktest.New(t, append(opts, redislock.WithObserver(page))...)
}

// all returns everything that the page says of its locks, as text.
func (b *browser) all(t *testing.T, page http.Handler) string {
	text, err := json.Marshal(b.newest())
	require.NoError(t, err)
	return string(text) + get(page, "/locks.json").Body.String() + get(page, "/locks.json?key=app:order:42").Body.String()
}

func get(page http.Handler, path string) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	page.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, path, nil))
	return answer
}
