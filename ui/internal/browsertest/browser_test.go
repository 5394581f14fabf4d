// Package browsertest tests the page in Chromium. It is a package of its own so that chromedp stays out of the go.sum
// of users.
package browsertest

import (
	"context"
	_ "embed"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/accessibility"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/stretchr/testify/require"
)

// patience is how long the page may take for what takes it no time, on a machine ever so busy.
const patience = time.Minute

//go:embed testdata/check.js
var check string

// A tab of a real browser, and what it has complained of.
type tab struct {
	t   *testing.T
	ctx context.Context

	mu         sync.Mutex
	complaints []string
}

// browser is the context of the Chromium that all tests share, as a start costs seconds.
var browser context.Context

var startBrowser = sync.OnceValue(func() error { return chromedp.Do(browser) })

func TestMain(m *testing.M) {
	opts := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.DisableGPU, // which it would imitate
		chromedp.WSURLReadTimeout(patience), chromedp.Flag("disable-quic", true), chromedp.Flag("disable-component-update", true),
		chromedp.Flag("blink-settings", "primaryHoverType=2,availableHoverTypes=2"), // it has a mouse
	)
	if os.Geteuid() == 0 {
		opts = append(opts, chromedp.NoSandbox) // which root cannot have
	}
	allocator, end := chromedp.NewExecAllocator(context.Background(), opts...)
	defer end()
	var closeBrowser context.CancelFunc
	browser, closeBrowser = chromedp.NewContext(allocator)
	defer closeBrowser()
	m.Run()
}

// openTab opens a window that shares no cookies, passwords or cache with the others.
func openTab(t *testing.T) *tab {
	require.NoError(t, startBrowser(), "is there a Chromium? apt-get install -y chromium")
	ctx, closeTab := chromedp.NewContext(browser, chromedp.WithNewBrowserContext())
	t.Cleanup(closeTab)
	b := &tab{t: t, ctx: ctx}
	require.NoError(t, chromedp.Do(ctx))
	console := chromedp.Console(ctx)
	go func() { // ends with the tab
		for message, err := range console {
			if err != nil {
				return
			}
			if message.Source != "network" { // that there is no answer is what some tests want
				b.mu.Lock()
				b.complaints = append(b.complaints, message.Text)
				b.mu.Unlock()
			}
		}
	}()
	return b
}

func (b *tab) do(steps ...chromedp.Action[chromedp.Void]) {
	b.t.Helper()
	require.NoError(b.t, chromedp.Do(b.ctx, steps...))
}

func (b *tab) text(script string) string {
	b.t.Helper()
	text, err := chromedp.Run(b.ctx, chromedp.Evaluate[string](script))
	require.NoError(b.t, err, script)
	return text
}

// until waits for a condition, in JavaScript.
func (b *tab) until(condition string) {
	b.t.Helper()
	b.within(patience, condition)
}

func (b *tab) within(limit time.Duration, condition string) {
	b.t.Helper()
	for deadline := time.Now().Add(limit); ; time.Sleep(50 * time.Millisecond) {
		is, err := chromedp.Run(b.ctx, chromedp.Evaluate[bool]("!!("+condition+")"))
		require.NoError(b.t, err, condition)
		if is {
			return
		}
		require.True(b.t, time.Now().Before(deadline), "%s\n%s", condition, b.text("document.body.innerText"))
	}
}

// click clicks on what may be drawn anew at any moment.
func (b *tab) click(selector string) {
	b.t.Helper()
	b.until(fmt.Sprintf(`(e => e && (e.click(), true))(document.querySelector(%q))`, selector))
}

// search types into the field for it, which a slash leads to.
func (b *tab) search(text string) {
	b.t.Helper()
	b.do(chromedp.KeyEvent("/"))
	b.until(`document.activeElement.id === "search"`)
	b.text(`document.querySelector("#search").value = ""`) // the driver types the slash all the same
	b.do(chromedp.KeyEvent(text))
}

func (b *tab) colours(scheme string) {
	b.t.Helper()
	_, err := chromedp.Call(b.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	})
	require.NoError(b.t, err)
}

// accessible checks what can be checked without people: contrast, sizes, and that whatever is to be
// used has a name for those who do not see it. roles are some that have to be there.
func (b *tab) accessible(roles ...string) {
	b.t.Helper()
	for _, scheme := range []string{"light", "dark"} {
		b.colours(scheme)
		require.Empty(b.t, b.text(check), scheme)
	}
	tree, err := chromedp.Call(b.ctx, accessibility.GetFullAXTree, accessibility.GetFullAXTreeParams{})
	require.NoError(b.t, err)
	found := make(map[string]bool)
	for _, node := range tree.Nodes {
		if node.Ignored || node.Role == nil {
			continue
		}
		role := strings.Trim(string(node.Role.Value), `"`)
		switch role {
		case "button", "link", "searchbox", "textbox", "img", "image", "table", "region", "search", "columnheader":
			require.NotNil(b.t, node.Name)
			require.NotEqual(b.t, `""`, string(node.Name.Value), "a %s without a name", role)
		}
		found[role] = true
	}
	for _, role := range roles {
		require.True(b.t, found[role], "%s in %v", role, found)
	}
}

func (b *tab) noComplaints() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	require.Empty(b.t, b.complaints)
}

// A site serves the page, and can go away and come back. It keeps its port, which others could take.
type site struct {
	*httptest.Server

	away atomic.Bool
}

func serve(t *testing.T, page http.Handler) *site {
	s := &site{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.away.Load() {
			panic(http.ErrAbortHandler) // which ends the connection
		}
		page.ServeHTTP(w, r)
	}))
	t.Cleanup(func() {
		s.CloseClientConnections()
		s.Close()
	})
	return s
}

func (s *site) leave() {
	s.away.Store(true)
	s.CloseClientConnections()
}

func (s *site) comeBack() { s.away.Store(false) }

const hostile = `<img src=x onerror="document.title='run'">`

func TestInABrowser(t *testing.T) {
	redis := redistest.Start(t)
	page, err := redislockui.New(redislockui.WithTitle("orders"), redislockui.WithBreak("0123456789abcdef"))
	require.NoError(t, err)
	m, err := redislock.NewLockManager(redis.Client(nil), redislock.WithObserver(page), redislock.WithOwner("billing"))
	require.NoError(t, err)
	t.Cleanup(func() { m.Close() })
	hold := func(n int) {
		locks := make([]*redislock.Lock, n)
		for i := range locks {
			locks[i] = m.Lock(t.Context(), fmt.Sprintf("order:%05d", i), time.Hour)
		}
		for _, l := range locks {
			require.NoError(t, l.Wait().Err)
		}
	}
	hold(30)
	_, err = m.Acquire(t.Context(), hostile, time.Hour, redislock.WithNote(map[string]string{hostile: hostile}))
	require.NoError(t, err)
	for range 3 {
		defer m.Lock(t.Context(), hostile, time.Hour).Unlock()
	}
	require.Eventually(t, func() bool { // so that the order of the line is known
		info, err := m.Inspect(t.Context(), hostile)
		return err == nil && len(info.Queue) == 3
	}, patience, 10*time.Millisecond)
	other, err := redislock.NewLockManager(redis.Client(nil), redislock.WithOwner("shipping"))
	require.NoError(t, err)
	t.Cleanup(func() { other.Close() })
	_, err = other.Acquire(t.Context(), "parcel:1", time.Hour)
	require.NoError(t, err)
	defer other.Lock(t.Context(), hostile, time.Hour).Unlock()
	defer m.Lock(t.Context(), "parcel:1", time.Hour).Unlock()
	s := serve(t, http.StripPrefix("/locks", page))
	b := openTab(t)

	// On a desk.
	b.do(chromedp.EmulateViewport(1280, 900), chromedp.Navigate(s.URL+"/locks/"))
	b.until(`document.querySelectorAll("tbody tr").length === 32`)
	b.until(`document.querySelector("tbody th button").textContent.includes("onerror")`) // it is what others wait for
	b.accessible("main", "banner", "heading", "table", "rowheader", "columnheader", "searchbox", "status")
	b.search("order:0001*")
	b.until(`document.querySelector("#found").textContent === "10 found"`)
	b.do(chromedp.KeyEvent("\t"), chromedp.KeyEvent("\t")) // past the link to the JSON, to the order by key
	b.do(chromedp.KeyEvent(kb.Enter))
	b.until(`document.querySelector("tbody th button").textContent === "order:00010"`)

	// A chosen key, with the keyboard alone.
	b.search("img")
	b.until(`document.querySelectorAll("tbody tr").length === 1`)
	b.text(`document.querySelector("tbody button").focus(), ""`)
	b.do(chromedp.KeyEvent(kb.Enter))
	b.until(`document.querySelectorAll("#chosen .line li").length === 4`)
	b.until(`document.querySelector("#chosen").innerText.includes("onerror")`)
	b.until(`document.querySelector("#chosen .chain .warn")?.textContent.startsWith("A cycle")`)
	b.accessible()

	// Who waits for whom: there and back.
	for _, key := range []string{"parcel:1", hostile} {
		b.click("#chosen .chain button")
		b.until(fmt.Sprintf(`document.querySelector("#chosen-key").textContent === %q && document.querySelector("#chosen .chain")`, key))
		b.until(`document.activeElement.id === "chosen"`)
	}

	// Breaking it.
	b.click("#chosen .grave")
	b.do(chromedp.KeyEvent("it hangs\tnot the token" + kb.Enter))
	b.until(`document.querySelector("#breaking-failure").textContent.includes("wrong token")`)
	b.accessible("dialog", "textbox", "alert")
	b.text(`document.querySelector("#breaking [name=token]").value = ""`)
	b.do(chromedp.KeyEvent("0123456789abcdef" + kb.Enter))
	b.until(`!document.querySelector("#breaking").open`)
	b.until(`document.querySelectorAll("#chosen .line li").length === 3`)

	// On a telephone.
	b.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateMobile))
	b.accessible()
	b.do(chromedp.KeyEvent(kb.Escape))
	b.until(`document.querySelector("#chosen").hidden && document.activeElement.closest("tbody")`)
	b.accessible()

	// The service goes away and comes back, and so does Redis.
	s.leave()
	b.until(`document.querySelector("#state").textContent.startsWith("connection lost")`)
	s.comeBack()
	b.until(`document.querySelector("#state").textContent === "live"`)
	redis.Kill()
	b.until(`document.querySelector("#trouble").checkVisibility()`)
	b.accessible()
	redis.Run()
	b.until(`document.querySelector("#state").textContent === "live"`)

	// Many locks. On a busy machine, a reading of them can end unfinished after 30 s. After two such readings, the page
	// pauses four times as long.
	const nextReading = 3*time.Minute + patience
	many, found := 10_000, "10,000 found"
	if testing.Short() { // or the race detector would starve the tests of other modules
		many, found = 1_000, "1,000 found"
	}
	hold(many)
	b.search("order:0012*")
	b.within(nextReading, `document.querySelector("#found").textContent === "10 found"`)
	b.search("order:*")
	b.within(nextReading, fmt.Sprintf(`document.querySelector("#found").textContent === %q && document.querySelectorAll("tbody tr").length === 100`, found))
	b.accessible()

	require.NotEqual(t, "run", b.text("document.title"), "keys are text")
	b.noComplaints()
}
