package browsertest

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/redislock/redislock/ui/survey"
)

const (
	state = `document.querySelector("#state")`
	age   = `document.querySelector("#age")`
	plot  = `document.querySelector("#plots output")`

	figures = `document.querySelector("#figures")`
	none    = `document.querySelector("#none:not([hidden])")`
)

func TestFrozenRedisIsNotShownAsLive(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "order:42")
	s.do(chromedp.Navigate(s.url + "?key=order:42"))
	s.opened("order:42")
	s.shows(state, "^live$")
	// The page tells the age from 3 s on. From then on, nothing may claim to be current.
	s.text(`window.lies = [], new MutationObserver(() => {
		const says = [` + state + `, ` + age + `, ` + plot + `].map(e => e.textContent).join(" ");
		if (says.includes("ago") && /live|now/.test(says)) lies.push(says);
	}).observe(document.body, {subtree: true, childList: true, characterData: true}), ""`)
	s.redis.Freeze()
	s.shows(age, "ago")
	require.Empty(t, s.text("lies.join()"))
	s.shows(state, "Redis cannot be read")
	s.accessible()
	s.redis.Thaw()
	s.shows(state, "^live$")
	require.Empty(t, s.text("lies.join()"))
	s.noComplaints()
}

// The events and the browser's clock are imitations, so that the test decides how much time passes. The plot's last
// slot has a peak above the newest reading.
func TestStateFollowsTheAgeOfTheReading(t *testing.T) {
	s := newScene(t)
	s.do(chromedp.Navigate(s.url))
	s.shows(state, "^live$")
	s.text(`window.time = Date.now(), Date.now = () => time, window.EventSource = class {
		static CLOSED = 2;
		constructor() { window.stream = this; }
		close() {}
	}, performance.now = () => 0, ""`)
	s.click("#pause")
	s.click("#pause")
	s.do(chromedp.EmulateViewport(320, 568))
	event := func(at, now int, took float64) {
		s.text(fmt.Sprintf(`stream.onmessage({data: JSON.stringify({at: %d, now: %d, took_seconds: %v, locks: 0, waiting: 39, found: 0,
			plots: {end: 0, step: 5000, waiting: [57], handovers: [0]}})}), ""`, at, now, took))
	}
	after := func(d time.Duration, wantState, wantAge, wantPlot string) {
		t.Helper()
		s.text(fmt.Sprintf(`time += %d, ""`, d.Milliseconds()))
		s.text(`document.querySelector("#pause").click(), document.querySelector("#pause").click(), ""`) // shows the state now
		s.shows(age, `^as of [\d:]+`+wantAge+"$")
		require.Equal(t, wantState, s.text(state+".textContent"))
		require.Regexp(t, wantPlot, s.text(plot+".textContent"))
		require.Equal(t, "true", s.text(`String(document.querySelector("#trouble").hidden)`))
	}
	event(100_000, 100_000, 0)
	after(2900*time.Millisecond, "live", "", "39 now")
	after(100*time.Millisecond, "stale", ", 3.0s ago", `39 at \d`)
	require.Equal(t, `fixed "not live"`, s.text(`(style => style.position + " " + style.content)(getComputedStyle(`+state+`, "::after"))`))
	s.accessible()
	event(100_000, 101_000, 0) // it was long on its way
	after(5*time.Second, "stale", ", 8.0s ago", `39 at \d`)
	event(0, 120_000, 0) // after a pause, the server has no reading
	after(20*time.Second, "stale", ", 28s ago", `39 at \d`)

	// A large Redis, which takes 2 s to read, and is read every 10 s.
	event(190_000, 190_000, 2)
	event(200_000, 200_000, 2)
	after(0, "live", "", "39 now")
	const calm = `document.querySelector("#list").offsetTop + " " + document.querySelector("header [role=status]").textContent`
	before := s.text(calm)
	after(10*time.Second, "waiting for the next reading", ", 12s ago", `39 at \d`)
	require.Equal(t, before, s.text(calm), "nothing moves, and nothing is read out")
	after(3*time.Second, "stale", ", 15s ago", `39 at \d`)
	require.Contains(t, s.text(calm), "stale")

	// A fast Redis freezes in the middle of a reading, which gives up on the queues after 5 s.
	event(300_000, 300_000, 0)
	event(306_000, 306_000, 5)
	after(0, "stale", ", 5.0s ago", `39 at \d`)
	s.noComplaints()
}

func TestSuggestedSearchWorksUnderAPrefix(t *testing.T) {
	s := newScene(t, redislock.WithPrefix("Shop:"))
	for _, key := range []string{"order:1", "order:2", "reorder:1"} {
		s.hold("page", key)
	}
	s.do(chromedp.Navigate(s.url))
	s.until(rowOf("Shop:reorder:1"))
	s.search("order:*")
	s.shows(`document.querySelector("#found")`, "^2 found")
	s.do(chromedp.Navigate(s.url + "?search=shop:order:1*"))
	s.shows(`document.querySelector("#found")`, "^1 found")
	s.do(chromedp.Navigate(s.url + "?search=*:1"))
	s.shows(`document.querySelector("#none")`, "only at the end of a word")
}

func TestListSaysThatItEnds(t *testing.T) {
	s := newScene(t)
	s.holdMany(1005)
	s.do(chromedp.Navigate(s.url))
	for _, rows := range []int{400, 700, 1000} {
		s.click("#more:not([hidden])")
		s.until(fmt.Sprintf(`document.querySelectorAll("tbody tr").length === %d`, rows))
	}
	require.Contains(t, s.text(`document.querySelector("#list").innerText.slice(-200)`), "the first 1,000 of 1,005")
}

func TestShowMoreGivesTheFocusToTheNewRows(t *testing.T) {
	s := newScene(t)
	s.holdMany(450)
	s.do(chromedp.Navigate(s.url + "?sort=key"))
	s.until(rowOf("order:0099"))
	for _, first := range []string{"order:0100", "order:0400"} { // the second press is the last
		s.text(`document.querySelector("#more").focus(), ""`)
		s.do(chromedp.KeyEvent(kb.Enter))
		s.until(fmt.Sprintf(`document.activeElement.textContent === %q && %s`, first, inView("document.activeElement")))
	}
}

func TestListOfLossesSaysThatItEndsAndOpensAtItsBeginning(t *testing.T) {
	s := newScene(t)
	s.holdMany(30)
	for i := range 101 {
		s.lose(fmt.Sprint("own:", i))
	}
	s.do(chromedp.EmulateViewport(800, 600), chromedp.Navigate(s.url))
	s.until(rowOf("order:0029"))
	s.shows(figures, "Lost by this process101 of which 101 broken")
	s.shows(`document.querySelector("#mishaps")`, "The last 100 lost")
	s.click("#to-mishaps")
	s.until(inView(`document.querySelector("#mishaps li")`))
}

func TestPatternIsShownAsText(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "stuck")
	s.do(chromedp.Navigate(s.url))
	s.until(rowOf("stuck"))
	require.NotContains(t, s.text("document.body.innerText"), "match")

	page, err := redislockui.New(redislockui.WithPattern(hostile + "*"))
	require.NoError(t, err)
	s.process("another page", redislock.WithObserver(page))
	s.do(chromedp.EmulateViewport(320, 568), chromedp.Navigate(serve(t, page).URL))
	s.shows(none, "^"+regexp.QuoteMeta("No lock matches "+hostile+"*.")+"$")
	s.hold("billing", hostile+"1")
	s.until(rowOf(hostile + "1"))
	require.Contains(t, s.text("document.body.innerText"), "only locks that match "+hostile+"*")
	s.accessible()
	s.noComplaints()
}

func TestOpenPageFollowsThePatternOfARestartedServer(t *testing.T) {
	s := newScene(t)
	narrow, err := redislockui.New(redislockui.WithPattern("order:*"))
	require.NoError(t, err)
	s.process("another page", redislock.WithObserver(narrow))
	var serving atomic.Pointer[redislockui.Page]
	serving.Store(narrow)
	site := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serving.Load().ServeHTTP(w, r) }))
	s.do(chromedp.Navigate(site.URL))
	s.shows(none, `^No lock matches order:\*`)

	serving.Store(s.page)
	site.CloseClientConnections()
	s.shows(none, "^No lock is held")
	s.until(`document.querySelector("#pattern").hidden`)
}

func TestSearchShowsTheNoteThatHasMatched(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "backup", redislock.WithNote(map[string]string{"grace": "500ms", "job": "nightly", "from": hostile}))
	s.do(chromedp.Navigate(s.url + "?search=500ms+onerror"))
	s.shows(rowOf("backup"), regexp.QuoteMeta("from="+hostile+" · grace=500ms"))
	require.NotContains(t, s.text(rowOf("backup")+".textContent"), "nightly")
	s.accessible()
	s.noComplaints()
}

func TestSearchShowsWhoAndWhatHasMatched(t *testing.T) {
	s := newScene(t)
	for _, name := range []string{"ann", "Bob" + hostile, "cleo"} {
		_, err := s.process(name).Semaphore("exports", 3).Acquire(t.Context(), 1, time.Hour)
		require.NoError(t, err)
	}
	long := strings.Repeat("İ", 200) + "\xff:Needle:" + strings.Repeat("z", 200) // İ has more bytes than its lowercase
	s.hold("ann", long)
	s.hold("ann", "version:1.5")
	s.hold("ann", "backup", redislock.WithNote(map[string]string{"by": "redislock run", "grace": "1.5s", "run": "x.y"}))
	matched := `document.querySelector("tbody th .facts")`
	for _, c := range []struct{ search, key, want string }{
		{"exports+bob", "exports", "^" + regexp.QuoteMeta("Bob"+hostile) + ` \(.+ \d+\)$`},
		{"needle", long, `^…"İ{4}\\xff:Needle:z{5}"…$`},
		{"x.", "backup", "^run=x.y$"},
		{"redislock+run", "backup", "^by=redislock run$"},
		{"1.5", "version:1.5", "^$"}, // and not the job, by its grace
	} {
		s.do(chromedp.Navigate(s.url + "?search=" + c.search))
		s.until(rowOf(c.key))
		s.shows(matched, c.want)
		require.Equal(t, "1 found", s.text(`document.querySelector("#found").textContent`), c.search)
	}
	s.noComplaints()
}

// No goroutine both holds and waits, but the page cannot tell that from a deadlock within the process.
func TestTwoBusyKeysRaiseNoAlarm(t *testing.T) {
	s := newScene(t)
	for _, key := range []string{"a", "b"} {
		s.hold("shipping", key)
	}
	s.queue("a", 1)
	s.queue("b", 1)
	s.do(chromedp.Navigate(s.url + "?key=a"))
	s.shows(figures, `Possible deadlocka and 1 more \(only a hint`)
	s.shows(chosen, "Possible deadlock")
	require.Empty(t, s.text(`[...document.querySelectorAll(".bad")].map(e => e.textContent).join()`))
	colour := func(element string) string { return s.text("getComputedStyle(" + element + ").color") }
	require.Equal(t, colour(age), colour(`document.querySelector(".mark")`))
}

func TestViewerIsToldWhyItIsRefused(t *testing.T) {
	s := newScene(t)
	var viewers []*http.Response
	for range 100 {
		viewer, err := http.Get(s.url + "events")
		require.NoError(t, err)
		defer viewer.Body.Close()
		viewers = append(viewers, viewer)
	}
	s.do(chromedp.Navigate(s.url))
	s.shows(state, "too many viewers")
	s.do(chromedp.EmulateViewport(320, 568))
	s.accessible()
	for _, viewer := range viewers {
		require.NoError(t, viewer.Body.Close())
	}
	s.shows(state, "^live$")
}

func TestLockOpenedWithoutTheServerCanBeClosed(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "order:42")
	site := serve(t, s.page)
	s.do(chromedp.Navigate(site.URL))
	s.until(rowOf("order:42"))
	site.leave()
	s.shows(state, "connection lost")
	s.click("tbody .key")
	require.Equal(t, "order:42Close", s.text(chosen+".textContent"))
	s.click("#chosen header button")
	s.until(chosen + ".hidden")
	s.search("parcel")
	s.shows(`document.querySelector("#found")`, "not searched")
	site.comeBack()
	s.shows(`document.querySelector("#found")`, "^0 found")
}

const guard = `document.querySelector("#guard:not([hidden])")`

// The page's own manager has no guard, as in "redislock serve".
func TestPauseIsShownWithTriesAlone(t *testing.T) {
	s := newScene(t, redislock.WithPrefix("shop:"))
	s.do(chromedp.Navigate(s.url))
	s.shows(state, "^live$")
	_, err := s.process("cron", redislock.WithPrefix("shop:"), redislock.WithRestartGuard(time.Hour)).TryLock(t.Context(), "invoices", time.Minute)
	require.ErrorContains(t, err, "restart guard")
	s.shows(guard, `holds new locks back for another (1h0m|5\dm\d+s), until \d\d:`)
	s.shows(state, "held back")
	s.shows(`document.querySelector("#none")`, "restart guard")
	s.accessible()

	s.hold("billing", "shop:order:42")
	s.process("cron").Lock(t.Context(), "order:42", time.Hour)
	s.choose("shop:order:42")
	s.shows(chosen, "1 waiting")
	s.click("#chosen .grave")
	require.Contains(t, s.text(dialog+".innerText"), "pause goes on")
	require.NotContains(t, s.text(dialog+".innerText"), "gets the lock")
	s.noComplaints()
}

func TestOpenLockKeepsItsLastStateInAnOutage(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "order:42")
	s.hold("web", "order:43")
	s.queue("order:42", 2)
	s.do(chromedp.Navigate(s.url))
	s.choose("order:42")
	s.shows(chosen, "billing.*2 waiting.*shipping")
	s.redis.Freeze()
	s.shows(chosen, `Stale.*its state at \d\d:.*billing.*2 waiting.*shipping`)
	s.accessible()
	s.choose("order:43") // of which only its row is known
	s.shows(chosen, `Stale.*web.*Nobody is waiting`)
	s.redis.Thaw()
	s.shows(chosen, "^order:43CloseHeld exclusively")
	s.noComplaints()
}

func TestFreeKeyThatIsShortenedIsExplained(t *testing.T) {
	s := newScene(t)
	s.do(chromedp.Navigate(s.url + "?key_display=" + url.QueryEscape(survey.Display(strings.Repeat("k", 1000)))))
	s.shows(chosen, "No listed lock has this key")
}
