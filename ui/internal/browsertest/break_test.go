package browsertest

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	redislockui "github.com/redislock/redislock/ui"
)

const (
	dialog   = `document.querySelector("#breaking")`
	failure  = `document.querySelector("#breaking[open] #breaking-failure")`
	progress = `document.querySelector("#breaking[open] #breaking-progress")`

	confirmation = `document.querySelector("#confirmation")`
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
		s.shows(chosen, fmt.Sprintf("fencing token %d", lock.Token())) // for up to a second, the page shows the previous holder
		s.submitBreak("not the token")
		s.shows(failure, "wrong token.*break token")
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
	mux.Handle("GET /break", http.RedirectHandler("/login", http.StatusFound))
	mux.Handle("/refresh", status(http.StatusNoContent))
	mux.HandleFunc("POST /break", func(w http.ResponseWriter, r *http.Request) {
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
		http.RedirectHandler(serve(t, form).URL, http.StatusFound), // on another site
	} {
		answers <- login
		s.submitBreak(token)
		s.shows(failure, "not confirmed.*sign in")
		s.click("#keep")
	}

	// A proxy gives up.
	answers <- http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "upstream timeout", http.StatusGatewayTimeout)
	})
	s.submitBreak(token)
	s.shows(failure, "unknown whether the lock was broken")
	s.click("#keep")

	// Back closes the dialog, unless an answer is still to come.
	s.choose("order:43")
	s.click("#chosen .grave")
	s.text(`history.back(), ""`)
	s.opened("order:42")
	s.until("!" + dialog + ".open")
	s.choose("order:43")
	s.submitBreak(token)
	s.text(`history.back(), ""`)
	s.opened("order:42")
	answers <- s.page
	s.shows(progress, "^You broke the lock of billing")
	s.until("!" + rowOf("order:43"))
}

// slowBreaks is a hook of the page's client that holds back each break until it is closed.
type slowBreaks chan struct{}

func (slowBreaks) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h slowBreaks) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		h.delay(cmd)
		return next(ctx, cmd)
	}
}

func (h slowBreaks) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		h.delay(cmds...)
		return next(ctx, cmds)
	}
}

func (h slowBreaks) delay(cmds ...redis.Cmder) {
	for _, cmd := range cmds {
		if strings.Contains(fmt.Sprintf("%s", cmd.Args()), "it hangs") { // the reason
			<-h
		}
	}
}

func TestSlowBreakTellsItsProgressAndOutcome(t *testing.T) {
	s := newScene(t)
	page, err := redislockui.New(redislockui.WithBreak(token))
	require.NoError(t, err)
	client, slow := s.redis.Client(nil), make(slowBreaks)
	client.AddHook(slow)
	m, err := redislock.NewLockManager(client, redislock.WithObserver(page))
	require.NoError(t, err)
	defer m.Close()
	defer close(slow)
	s.hold("billing", "order:42")
	s.do(chromedp.Navigate(serve(t, page).URL + "/?key=order:42"))

	// The break is sent, and Redis does not confirm it.
	s.click("#chosen .grave")
	require.Regexp(t, "^true true Breaking the lock", s.text(`(f => (f.reason.value = "it hangs", f.token.value = "`+token+`", f.requestSubmit(),
		[...f.querySelectorAll("button")].map(b => b.disabled).join(" ") + " " + `+progress+`?.textContent))(`+dialog+`.querySelector("form"))`))
	s.text(dialog + `.close(), ""`) // as a second Escape does
	s.shows(failure, "^It is unknown whether the lock was broken")
	require.Equal(t, "Close false", s.text(`(b => b.textContent + " " + b.disabled)(document.querySelector("#keep"))`))
	s.accessible()

	// Redis does not even tell who holds the lock, so no break is sent.
	s.redis.Freeze()
	defer s.redis.Thaw()
	s.submit("it still hangs", token)
	s.shows(failure, "^The lock was not broken")
	s.noComplaints()
}

func TestBreakWithTheKeyboardAlone(t *testing.T) {
	for _, width := range []int64{375, 1024} {
		t.Run(fmt.Sprint(width), func(t *testing.T) { breakWithTheKeyboard(t, width) })
	}
}

func breakWithTheKeyboard(t *testing.T, width int64) {
	s := newScene(t)
	locks := s.holdMany(90)
	s.do(chromedp.EmulateViewport(width, 768), chromedp.Navigate(s.url+"?sort=key"))
	s.until(rowOf("order:0089"))
	s.text(rowOf("order:0065") + `.querySelector(".key").focus(), ""`)
	s.do(chromedp.KeyEvent("\t"), chromedp.KeyEvent(kb.Enter))
	s.opened("order:0066")
	s.do(chromedp.KeyEvent("\t\t"))
	require.Equal(t, "Break…", s.text("document.activeElement.textContent"))
	s.do(chromedp.KeyEvent(kb.Enter))
	s.until(dialog + ".open")
	s.text(dialog + `.querySelector("form").token.value = "` + token + `", ""`) // the driver cannot type all of its letters
	s.do(chromedp.KeyEvent("it hangs" + kb.Enter))
	s.shows(chosen, "You broke the lock of billing")
	require.ErrorIs(t, locks[66].Unlock(), redislock.ErrLost)

	s.do(chromedp.KeyEvent(kb.Enter)) // once too often
	s.until("!" + rowOf("order:0066"))
	s.until(chosen + ".contains(document.activeElement) && " + inView(confirmation))
	s.shows(confirmation, "You broke the lock of billing")

	next := `document.activeElement.textContent === "order:0067" && ` + inView("document.activeElement")
	s.do(chromedp.KeyEvent(kb.Escape))
	s.until(chosen + ".hidden && " + next)
	s.noComplaints()
}

func TestBreakDialogSpeaksToAnOperator(t *testing.T) {
	s := newScene(t)
	reader := s.process("billing").RLock(t.Context(), "catalog", time.Hour)
	require.NoError(t, reader.Wait().Err)
	require.NoError(t, s.process("web").RLock(t.Context(), "catalog", time.Hour).Wait().Err)
	s.process("importer").Lock(t.Context(), "catalog", time.Hour)
	site := serve(t, s.page)
	s.do(chromedp.Navigate(site.URL + "/?key=catalog"))
	s.shows(chosen, "1 waiting")
	s.until(`(li => li && (li.querySelector(".grave").focus(), document.activeElement.click(), true))([...document.querySelectorAll("#chosen li")].find(li => li.textContent.startsWith("billing")))`)
	require.NotContains(t, s.text(dialog+".innerText"), "gets the lock", "the other reader keeps it")
	require.Contains(t, s.text(dialog+".innerText"), "not the lock’s fencing token")

	s.submit(" \u00a0 ", token)
	s.shows(failure, "^Give a reason")
	site.leave()
	s.submit("it hangs", token)
	s.shows(failure, "not confirmed.*cannot be reached")
	site.comeBack()
	s.submit("it\u00a0hangs\u3000yet\u200cagain\u200e", token)
	s.shows(`document.querySelector("#chosen [role=status]")`, "^You broke the lock of billing")
	<-reader.Done()
	require.ErrorContains(t, reader.Err(), "it hangs yet again")
	s.until(`document.querySelectorAll("#chosen .grave").length === 1 && ` + chosen + `.contains(document.activeElement)`)
	s.accessible()
	s.noComplaints()
}

// Both holders have the same name.
func TestBreakOnAPausedPageNamesTheHolderAndShowsTheNext(t *testing.T) {
	s := newScene(t)
	s.hold("shipping", "order:42")
	info, err := s.process("shipping").Inspect(t.Context(), "order:42")
	require.NoError(t, err)
	s.queue("order:42", 1)
	s.do(chromedp.Navigate(s.url + "?key=order:42"))
	s.shows(chosen, "1 waiting")
	s.click("#pause")
	s.breakChosen()
	s.shows(chosen, "Held exclusively.*Nobody is waiting")
	require.Contains(t, s.text(confirmation+".textContent"), "You broke the lock of shipping (id "+info.Holders[0].ID+")")
	s.noComplaints()
}

func TestBreakOfAHolderThatHasGone(t *testing.T) {
	s := newScene(t)
	lock := s.hold("billing", "order:42")
	s.do(chromedp.Navigate(s.url + "?key=order:42"))
	s.opened("order:42")
	s.text(`document.querySelector("#chosen .grave").focus(), document.activeElement.click(), ""`)
	require.NoError(t, lock.Unlock())
	s.shows(chosen, "Nobody holds it")
	s.submit("it hangs", token)
	s.shows(failure, "^This holder no longer has the lock")
	s.click("#keep")
	s.until("document.activeElement === " + chosen)
}

func TestAnUpdateLosesNoClick(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "order:42")
	s.do(chromedp.Navigate(s.url))
	s.countUpdates()
	s.choose("order:42")
	s.shows(chosen, `Held exclusively for \d`) // the holder has told all, so the button stays where it is
	x, y := s.middleOf(`document.querySelector("#chosen .grave")`)

	s.do(chromedp.MouseEvent(chromedp.MousePressed, x, y, chromedp.ButtonLeft, chromedp.ClickCount(1)))
	s.awaitUpdates(1)
	s.do(chromedp.MouseEvent(chromedp.MouseReleased, x, y, chromedp.ButtonLeft, chromedp.ClickCount(1)))
	s.until(dialog + ".open")

	s.hold("billing", "order:43")
	s.until(rowOf("order:43")) // the updates go on
	s.noComplaints()
}
