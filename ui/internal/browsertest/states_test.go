package browsertest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/redislock/redislock/ui/survey"
)

const token = "0123456789-süß-✓"

// A scene is a page in a browser, and the processes whose locks it shows.
type scene struct {
	*tab
	page      *redislockui.Page
	url       string
	redis     *redistest.Server // nil in a quorum or a cluster
	connect   connector
	processes map[string]*redislock.LockManager
}

// A connector returns the manager of another process.
type connector func(...redislock.Option) (*redislock.LockManager, error)

// newScene takes the options of the manager that has the page.
func newScene(t *testing.T, opts ...redislock.Option) *scene {
	redis := redistest.Start(t)
	s := newSceneOn(t, func(opts ...redislock.Option) (*redislock.LockManager, error) {
		return redislock.NewLockManager(redis.Client(nil), opts...)
	}, opts...)
	s.redis = redis
	return s
}

func newSceneOn(t *testing.T, connect connector, opts ...redislock.Option) *scene {
	if testing.Short() {
		t.Skip("-short has only the tour of TestInABrowser")
	}
	s := &scene{connect: connect, processes: make(map[string]*redislock.LockManager), tab: openTab(t)}
	page, err := redislockui.New(redislockui.WithTitle("orders, production"), redislockui.WithBreak(token))
	require.NoError(t, err)
	s.process("page", append(opts, redislock.WithObserver(page))...)
	s.page, s.url = page, serve(t, page).URL+"/"
	s.do(chromedp.EmulateViewport(1280, 860))
	return s
}

func (s *scene) process(name string, opts ...redislock.Option) *redislock.LockManager {
	if s.processes[name] == nil {
		m, err := s.connect(append(opts, redislock.WithOwner(name))...)
		require.NoError(s.t, err)
		s.t.Cleanup(func() { m.Close() })
		s.processes[name] = m
	}
	return s.processes[name]
}

func (s *scene) hold(process, key string, opts ...redislock.LockOption) *redislock.Lock {
	lock, err := s.process(process).Acquire(s.t.Context(), key, time.Hour, opts...)
	require.NoError(s.t, err)
	return lock
}

// lose lets the page's process take a lock, and breaks that.
func (s *scene) lose(key string) {
	s.t.Helper()
	lock := s.hold("page", key)
	info, err := s.process("page").Inspect(s.t.Context(), key)
	require.NoError(s.t, err)
	require.NoError(s.t, s.process("page").Break(s.t.Context(), key, info.Holders[0].ID))
	<-lock.Done()
}

// rowOf returns JavaScript for the row of a key.
func rowOf(key string) string {
	return fmt.Sprintf(`[...document.querySelectorAll("tbody tr")].find(tr => tr.querySelector(".key").textContent === %q)`, survey.Display(key))
}

// shows waits until an element's text matches a regular expression.
func (s *scene) shows(element, pattern string) {
	s.t.Helper()
	s.until(fmt.Sprintf(`new RegExp(%q).test(%s?.textContent ?? "")`, pattern, element))
}

const chosen = `document.querySelector("#chosen")`

// choose opens the details of a key. It must not be the chosen one, whose details a click closes.
func (s *scene) choose(key string) {
	s.t.Helper()
	s.until(`(e => e && (e.querySelector(".key").click(), true))(` + rowOf(key) + `)`)
	s.opened(key)
}

// opened waits until the panel has the server's details of a key.
func (s *scene) opened(key string) {
	s.t.Helper()
	s.until(fmt.Sprintf(`document.querySelector("#chosen:not([hidden]):has(h3) h2")?.textContent === %q`, survey.Display(key)))
}

// breakChosen breaks the chosen key, and waits until the page has confirmed that.
func (s *scene) breakChosen() {
	s.t.Helper()
	s.submitBreak(token)
	s.until(`!document.querySelector("#breaking").open`)
}

// submitBreak presses the first button that breaks the chosen key, and fills in the dialog.
func (s *scene) submitBreak(token string) {
	s.t.Helper()
	s.click("#chosen .grave")
	s.submit("it hangs", token)
}

// submit fills in the open dialog.
func (s *scene) submit(reason, token string) {
	s.t.Helper()
	s.text(fmt.Sprintf(`(f => (f.reason.value = %q, f.token.value = %q, f.requestSubmit(), ""))(document.querySelector("#breaking form"))`, reason, token))
}

// playStates brings about each state that a key can be in.
func (s *scene) playStates() {
	ctx := s.t.Context()
	for _, name := range []string{"billing", "shipping", "web"} {
		require.NoError(s.t, s.process(name).RLock(ctx, "catalog", time.Hour).Wait().Err)
		_, err := s.process(name).Semaphore("exports", 3).Acquire(ctx, 1, time.Hour)
		require.NoError(s.t, err)
	}
	require.NoError(s.t, s.hold("cron", "cron:invoices", redislock.WithMinHold(time.Hour)).Unlock())
	s.hold("billing", "account:7", redislock.WithNote(map[string]string{"job": "refund"}))
	s.hold("shipping", "order:42")

	s.process("importer").Lock(ctx, "catalog", time.Hour)
	s.process("cron").Lock(ctx, "cron:invoices", time.Hour)
	s.process("billing").Lock(ctx, "order:42", time.Hour)
	s.process("shipping").Lock(ctx, "account:7", time.Hour)
	for range 4 {
		go s.process("reports").Semaphore("exports", 3).Acquire(ctx, 1, time.Hour)
	}
	for _, name := range []string{"cron", "importer"} {
		go s.process(name).Lead(ctx, "scheduler", time.Hour, func(ctx context.Context) error { <-ctx.Done(); return nil })
	}
}

func TestEachStateOfAKeyInABrowser(t *testing.T) {
	s := newScene(t)
	s.playStates()
	s.do(chromedp.Navigate(s.url))
	s.shows(`document.querySelector("#figures")`, `Locks6Waiting9 on 6 locks.*Possible deadlockaccount:7 and 1 more`)
	s.shows(`document.querySelector("#plots")`, `Handovers/s≥ 0 now`)
	s.shows(rowOf("catalog"), `and 2 more.*shared\d`)
	s.shows(rowOf("exports"), `3/3 permits.*4$`)
	s.shows(rowOf("cron:invoices"), `nobody.*minimum hold.*59m`)
	s.shows(rowOf("scheduler"), `leader`)
	s.shows(rowOf("order:42"), `deadlock\?.*exclusive\d`)
	s.shows(rowOf("account:7"), `deadlock\?.*exclusive\d`)
	require.Equal(t, "2", s.text(`String(document.querySelectorAll(".holder .mark").length)`))
	s.until("!" + unseenPause)

	for _, c := range []struct{ key, want string }{
		{"catalog", `Held by readers, the oldest for \d.*1 waiting.*importer.*writer`},
		{"exports", `3 of 3 permits held.*4 waiting`},
		{"cron:invoices", `Released, but a minimum hold .* 59m.*1 waiting`},
		{"order:42", `Held exclusively for \d.*Possible deadlock.*A cycle: this leads back to order:42`},
	} {
		s.choose(c.key)
		s.shows(chosen, c.want)
		s.accessible()
	}
	s.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateMobile))
	s.accessible()

	s.choose("cron:invoices")
	s.breakChosen()
	s.shows(chosen, "Held exclusively.*cron.*Nobody is waiting")
	s.noComplaints()
}

var oddKeys = []string{
	"bad\xff\xfeutf", "bad\xfd\xfeutf", `"bad\xff\xfeutf"`, "two\nlines", " space", "space", "a  b", "\u202Egnp.exe", "waiting",
	strings.Repeat("k", 100_000) + "1", strings.Repeat("k", 100_000) + "2",
}

func TestKeysOfAnyBytesInABrowser(t *testing.T) {
	s := newScene(t)
	var locks []*redislock.Lock
	for _, key := range oddKeys {
		locks = append(locks, s.hold("billing", key))
	}
	s.do(chromedp.Navigate(s.url + "?key=bad%FD%FEutf"))
	s.shows(chosen, `^"bad\\xfd\\xfeutf".*Held exclusively for ([4-9]|\d\d|\d+m)`) // after several updates
	require.Equal(t, fmt.Sprint(len(oddKeys)), s.text(`String(document.querySelectorAll("tbody tr").length)`))

	for i, key := range oddKeys {
		s.choose(key)
		s.shows(chosen, "Held exclusively")
		if len(key) > 256 || key == "waiting" {
			s.do(chromedp.Navigate(s.text("location.href")))
			s.shows(chosen, "Held exclusively")
			s.until(`document.documentElement.scrollHeight < 1000`)
			s.accessible()
		}
		require.NoError(t, locks[i].Err(), "another key was meant")
		s.breakChosen()
		s.shows(chosen, "Nobody holds it")
		require.ErrorIs(t, locks[i].Unlock(), redislock.ErrLost)
	}
	s.noComplaints()
}

// The process is in the chain twice, and the second link must not deny the wait that the first one shows.
func TestChainOfAHolderThatAwaitsAnotherPermit(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "report")
	exports := s.process("billing").Semaphore("exports", 2)
	_, err := exports.Acquire(t.Context(), 2, time.Hour)
	require.NoError(t, err)
	go exports.Acquire(t.Context(), 1, time.Hour)
	s.do(chromedp.Navigate(s.url))
	s.choose("report")
	s.shows(chosen, "holds report and has waited .* for exports.*holds exports and is not known to wait for any other lock")
}
