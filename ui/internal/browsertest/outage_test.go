package browsertest

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

// forgetReading is how long the server keeps a reading that nobody has looked at, with a margin.
const forgetReading = 12 * time.Second

// One tab is paused before the outage, and another is opened in it. They share a test because of the wait.
func TestPageThatIsOpenedOrResumedDuringAnOutage(t *testing.T) {
	s := newScene(t)
	s.lose("own:first")
	s.hold("billing", "order:42")
	s.queue("order:42", 3)
	s.do(chromedp.Navigate(s.url))
	s.shows(plot, "^3 now$")
	s.shows(figures, "^Locks1Waiting3 on 1 lockLost by this process1 ")
	s.click("#pause")

	for i := range 5 {
		_, err := s.process("page").Acquire(t.Context(), fmt.Sprint("own:", i), 5*time.Second) // lost in the outage
		require.NoError(t, err)
	}
	s.redis.Kill()
	s.awaitNoReading()

	opened := &scene{tab: openTab(t)}
	opened.do(chromedp.EmulateViewport(1280, 860), chromedp.Navigate(s.url))
	opened.shows(state, "Redis cannot be read")
	opened.shows(figures, "^Locksnot knownWaitingnot knownLost by this process6 ")
	opened.shows(plot, "^not known$")
	opened.shows(none, "not known")
	require.NotRegexp(t, `\bnow\b`, opened.text(`document.querySelector("#plots").innerHTML`))
	require.Equal(t, `"not live"`, opened.text(`getComputedStyle(`+state+`, "::after").content`))
	opened.accessible()

	s.click("#pause")
	s.shows(state, "Redis cannot be read")
	s.shows(figures, "^Locks1Waiting3 on 1 lockLost by this process6 ")
	s.shows(plot, `^3 at \d`)
	s.shows(`document.querySelector("#trouble")`, `Showing the state at \d`)
	s.search("parcel")
	s.shows(`document.querySelector("#found")`, "not searched")

	s.redis.Run()
	for _, tab := range []*scene{opened, s} {
		tab.shows(state, "^live$")
		tab.shows(plot, " now$")
		tab.shows(figures, `^Locks\d`)
		tab.noComplaints()
	}
}

// awaitNoReading waits until the server has dropped its last reading. Asking counts as looking, so it pauses before that.
func (s *scene) awaitNoReading() {
	s.t.Helper()
	for deadline := time.Now().Add(patience); ; {
		time.Sleep(forgetReading)
		var at int64
		answer, err := http.Get(s.url + "events")
		require.NoError(s.t, err)
		_, err = fmt.Fscanf(answer.Body, "retry: 1000\ndata: {\"at\":%d", &at)
		require.NoError(s.t, err)
		require.NoError(s.t, answer.Body.Close())
		if at == 0 {
			return
		}
		require.True(s.t, time.Now().Before(deadline), "the server keeps its reading")
	}
}

func TestShortenedKeyCannotBeReadInAnOutage(t *testing.T) {
	s := newScene(t)
	s.redis.Kill()
	s.do(chromedp.Navigate(s.url + "?key_display=" + url.QueryEscape(survey.Display(strings.Repeat("k", 1000)))))
	s.shows(chosen, "This lock cannot be read")
	s.noComplaints()
}

// The browser's clock is put forward.
func TestPauseRunsOutWithoutTheServer(t *testing.T) {
	s := newScene(t)
	_, err := s.process("cron", redislock.WithRestartGuard(time.Hour)).TryLock(t.Context(), "invoices", time.Minute)
	require.ErrorIs(t, err, redislock.ErrUnavailable)
	site := serve(t, s.page)
	s.do(chromedp.Navigate(site.URL))
	s.shows(guard, `for another (1h0m|5\dm)`)
	site.leave()
	s.shows(state, "connection lost")
	const halfAnHourPasses = `(now => Date.now = () => now() + 30 * 60000)(Date.now), ""`
	s.text(halfAnHourPasses)
	s.shows(guard, `for another (30m0s|2\dm)`)
	s.text(halfAnHourPasses)
	s.until("!" + guard)
	s.noComplaints()
}

func TestOpenLockIsStaleWithoutTheServer(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "order:42")
	site := serve(t, s.page)
	s.do(chromedp.Navigate(site.URL + "?key=order:42"))
	s.opened("order:42")
	site.leave()
	s.shows(chosen, `Stale.*its state at \d\d:.*billing`)
	site.comeBack()
	s.shows(chosen, "^order:42CloseHeld exclusively")
	s.noComplaints()
}
