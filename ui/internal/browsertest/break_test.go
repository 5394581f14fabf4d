package browsertest

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

const (
	dialog  = `document.querySelector("#breaking")`
	failure = `document.querySelector("#breaking[open] #breaking-failure")`
)

func TestBreakBehindBasicAuthentication(t *testing.T) {
	s := newScene(t)
	site := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, password, _ := r.BasicAuth(); password != "secret" {
			w.Header().Set("WWW-Authenticate", `Basic realm="admin"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		s.page.ServeHTTP(w, r)
	}))
	// The browser remembers the password from the first address.
	for _, url := range []string{strings.Replace(site.URL, "//", "//operator:secret@", 1), site.URL} {
		lock := s.hold("billing", "order:42")
		s.do(chromedp.Navigate(url + "/admin/locks/"))
		s.choose("order:42")
		s.shows(chosen, fmt.Sprintf("token %d", lock.Token())) // for up to a second, the page shows the previous holder
		s.submitBreak("not the token")
		s.shows(failure, "wrong token")
		s.click("#keep")
		s.breakChosen()
		require.ErrorIs(t, lock.Unlock(), redislock.ErrLost)
	}
	s.noComplaints()
}

func TestOnlyABreakThatHappenedClosesTheDialog(t *testing.T) {
	s := newScene(t)
	answers := make(chan http.Handler, 1)
	defer close(answers)
	status := func(code int) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) })
	}
	form := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>Password:") })
	mux := http.NewServeMux()
	mux.Handle("/", s.page)
	mux.Handle("/login", form)
	mux.Handle("/refresh", status(http.StatusNoContent))
	mux.HandleFunc("/break", func(w http.ResponseWriter, r *http.Request) {
		if answer, ok := <-answers; ok {
			answer.ServeHTTP(w, r)
		}
	})
	s.hold("billing", "order:42")
	s.hold("billing", "order:43")
	s.do(chromedp.Navigate(serve(t, mux).URL + "/?key=order:42"))

	// The session has ended, and the login answers.
	for _, login := range []http.Handler{
		form, status(http.StatusUnauthorized), http.RedirectHandler("/login", http.StatusFound), http.RedirectHandler("/refresh", http.StatusFound),
	} {
		answers <- login
		s.submitBreak(token)
		s.shows(failure, "not confirmed.*sign in")
		s.click("#keep")
	}

	// The answer comes when the dialog asks about another lock.
	s.submitBreak(token)
	s.click("#keep")
	s.choose("order:43")
	s.click("#chosen .grave")
	answers <- s.page
	s.until("!" + rowOf("order:42"))
	require.Equal(t, "true", s.text("String("+dialog+".open)"))
}

func TestAnUpdateLosesNoClick(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "order:42")
	s.do(chromedp.Navigate(s.url))
	s.text(`window.updates = 0, window.EventSource = class extends EventSource {
		constructor(url) { super(url); this.addEventListener("message", () => updates++); }
	}, ""`)
	s.choose("order:42")
	s.shows(chosen, `Held exclusively for \d`) // the holder has told all, so the button stays where it is
	var x, y float64
	_, err := fmt.Sscan(s.text(`(r => [r.x + r.width/2, r.y + r.height/2].join(" "))(document.querySelector("#chosen .grave").getBoundingClientRect())`), &x, &y)
	require.NoError(t, err)

	s.do(chromedp.MouseEvent(chromedp.MousePressed, x, y, chromedp.ButtonLeft, chromedp.ClickCount(1)))
	s.until("updates > " + s.text("String(updates)"))
	s.do(chromedp.MouseEvent(chromedp.MouseReleased, x, y, chromedp.ButtonLeft, chromedp.ClickCount(1)))
	s.until(dialog + ".open")

	s.hold("billing", "order:43")
	s.until(rowOf("order:43")) // the updates go on
	s.noComplaints()
}
