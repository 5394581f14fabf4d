package browsertest

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// countUpdates counts the events of the page's next streams. Choosing a key starts one.
func (s *scene) countUpdates() {
	s.text(`window.updates = 0, window.EventSource = class extends EventSource {
		constructor(url) { super(url); this.addEventListener("message", () => updates++); }
	}, ""`)
}

func (s *scene) awaitUpdates(n int) {
	s.t.Helper()
	s.until(fmt.Sprintf("updates >= %s + %d", s.text("String(updates)"), n))
}

func (s *scene) middleOf(element string) (x, y float64) {
	s.t.Helper()
	_, err := fmt.Sscan(s.text(`(r => [r.x + r.width/2, r.y + r.height/2].join(" "))(`+element+`.getBoundingClientRect())`), &x, &y)
	require.NoError(s.t, err)
	return x, y
}

// holdMany takes the keys order:0000, order:0001 and so on.
func (s *scene) holdMany(n int) []*redislock.Lock {
	locks := make([]*redislock.Lock, n)
	for i := range locks {
		locks[i] = s.process("billing").Lock(s.t.Context(), fmt.Sprintf("order:%04d", i), time.Hour)
	}
	for _, l := range locks {
		require.NoError(s.t, l.Wait().Err)
	}
	return locks
}

func (s *scene) queue(key string, waiters int) {
	for range waiters {
		s.process("shipping").Lock(s.t.Context(), key, time.Hour)
	}
}

const (
	firstKey = `document.querySelector("tbody .key")`
	line     = `document.querySelector("#chosen .line")`
	selected = `getSelection().toString()`
)

func TestUpdatesKeepScrollFocusAndSelection(t *testing.T) {
	s := newScene(t)
	s.holdMany(90)
	s.queue("order:0000", 30)
	s.do(chromedp.Navigate(s.url))
	s.countUpdates()
	s.until(`document.querySelector("#figures button")`) // the longest hold
	s.choose("order:0000")
	s.shows(chosen, "30 waiting")

	for _, element := range []string{`document.querySelector("#figures button")`, `document.querySelector("#chosen .grave")`, line} {
		s.text(`window.focused = ` + element + `, focused.focus(), scrollTo(0, 900), ` + line + `.scrollTop = 200, ""`)
		s.text(`getSelection().selectAllChildren(document.querySelector("#chosen-key")), ""`)
		s.awaitUpdates(3)
		require.Equal(t, "900 200 true order:0000",
			s.text(`[scrollY, `+line+`.scrollTop, document.activeElement === focused, `+selected+`].join(" ")`), element)
	}
	s.do(chromedp.KeyEvent(kb.ArrowDown))
	s.until(line + ".scrollTop > 200")

	// Words beside a time that changes.
	s.text(`(text => getSelection().setBaseAndExtent(text, 0, text, 16))(document.querySelector("#chosen p[title]").firstChild), ""`)
	s.awaitUpdates(3)
	require.Equal(t, "Held exclusively", s.text(selected))

	// The dialog gives the focus back to its button.
	s.text(`window.focused = document.querySelector("#chosen .grave"), focused.focus(), focused.click(), ""`)
	s.awaitUpdates(3)
	s.click("#keep")
	s.until("document.activeElement === focused")
	s.noComplaints()
}

func TestRowsThatChangeKeepScrollFocusAndSelection(t *testing.T) {
	s := newScene(t)
	locks := s.holdMany(90)
	s.do(chromedp.Navigate(s.url))
	s.until(`document.querySelectorAll("tbody tr").length === 90`)

	// A row above goes, and the selected one moves to the top.
	s.text(`scrollTo(0, 900), getSelection().selectAllChildren(` + rowOf("order:0040") + `.querySelector(".holder")), ""`)
	holder := s.text(selected)
	require.Contains(t, holder, "billing")
	require.NoError(t, locks[3].Unlock())
	s.queue("order:0040", 1)
	s.until("!" + rowOf("order:0003") + " && " + rowOf("order:0040") + `.textContent.endsWith("1")`)
	require.Equal(t, "order:0040", s.text(firstKey+".textContent"))
	require.Equal(t, "900 "+holder, s.text(`scrollY + " " + `+selected))

	// Another row passes it, and takes the focus along. It was not in view, so nothing moves; nor for a figure that appears.
	s.text(rowOf("order:0080") + `.querySelector(".key").focus({preventScroll: true}), ""`)
	s.queue("order:0080", 2)
	s.shows(firstKey, "order:0080")
	s.shows(`document.querySelector("#figures")`, "Longest hold")
	require.Equal(t, "900 true "+holder, s.text(`[scrollY, document.activeElement === `+firstKey+`, `+selected+`].join(" ")`))
	s.noComplaints()
}

func TestKeysThatComeAboveTheViewDoNotMoveIt(t *testing.T) {
	s := newScene(t)
	s.holdMany(90)
	s.do(chromedp.Navigate(s.url + "?sort=key"))
	s.until(rowOf("order:0040"))
	s.text(rowOf("order:0040") + `.scrollIntoView({block: "center"}), ""`)
	_, before := s.middleOf(rowOf("order:0040"))
	s.hold("billing", "account:7")
	s.until(rowOf("account:7"))
	_, after := s.middleOf(rowOf("order:0040"))
	require.InDelta(t, before, after, 1)
}

func TestReadersThatRenewKeepTheirPlaces(t *testing.T) {
	s := newScene(t)
	var readers []*redislock.Lock
	for _, name := range []string{"billing", "shipping", "web"} {
		reader := s.process(name).RLock(t.Context(), "catalog", time.Hour)
		require.NoError(t, reader.Wait().Err)
		readers = append(readers, reader)
	}
	s.do(chromedp.Navigate(s.url))
	s.choose("catalog")
	s.text(`getSelection().selectAllChildren(document.querySelector("#chosen li b")), ""`)
	const names = `[...document.querySelectorAll("#chosen li b, td.holder")].map(e => e.textContent) + " " + ` + selected
	before := s.text(names)
	for i, reader := range readers[:2] { // Redis has them in the order in which their leases end
		require.NoError(t, reader.Extend(t.Context(), time.Duration(3+i)*time.Hour))
		s.shows(chosen, fmt.Sprintf(`%dh\d+m left`, 2+i))
		require.Equal(t, before, s.text(names))
	}
	s.noComplaints()
}

func TestAPanelThatGrowsAboveTheRowsDoesNotMoveThem(t *testing.T) {
	s := newScene(t)
	s.holdMany(90)
	s.do(chromedp.EmulateViewport(667, 375), chromedp.Navigate(s.url+"?sort=key&key=order:0000"))
	s.until(rowOf("order:0040"))
	s.text(rowOf("order:0040") + `.scrollIntoView({block: "center"}), ""`)
	_, before := s.middleOf(rowOf("order:0040"))
	s.queue("order:0000", 5)
	s.shows(chosen, "5 waiting")
	_, after := s.middleOf(rowOf("order:0040"))
	require.InDelta(t, before, after, 2)
}

func TestNewSortAppliesUnderThePointer(t *testing.T) {
	s := newScene(t)
	s.holdMany(5)
	s.queue("order:0003", 2)
	s.do(chromedp.Navigate(s.url + "?sort=key"))
	s.shows(rowOf("order:0003"), "2$")
	x, y := s.middleOf(rowOf("order:0002"))
	s.do(chromedp.MouseEvent(chromedp.MouseMoved, x, y))
	s.until(`matchMedia("(hover: hover)").matches && document.querySelector("tbody:hover")`)
	s.click("th.waiting button")
	s.shows(firstKey, "order:0003")

	s.queue("order:0004", 3)
	s.shows(rowOf("order:0004"), "3$")
	require.Equal(t, "order:0003", s.text(firstKey+".textContent"), "an update moves no row under the pointer")
}

func TestLocksOfOneBatchKeepTheirPlaces(t *testing.T) {
	s := newScene(t)
	s.holdMany(500)
	require.Eventually(t, func() bool {
		for info, err := range s.process("page").Locks(t.Context(), "*") {
			if err != nil || info.Holders[0].Since.IsZero() {
				return false
			}
		}
		return true
	}, patience, time.Second, "the holders tell their ages")
	const keys = `[...document.querySelectorAll("tbody .key")].map(e => e.textContent).join()`
	for _, sort := range []string{"waiting", "held"} {
		s.do(chromedp.Navigate(s.url + "?sort=" + sort))
		s.shows(`document.querySelector("#more")`, "500 in all")
		before := s.text(keys)
		for range 3 {
			s.until(fmt.Sprintf(`!%s.textContent.startsWith(%q)`, age, s.text(age+`.textContent.split(",")[0]`))) // a new reading
			require.Equal(t, before, s.text(keys), sort)
		}
	}
}

func TestFocusedRowStaysInView(t *testing.T) {
	s := newScene(t)
	locks := s.holdMany(90)
	own := s.hold("page", "own")
	s.do(chromedp.EmulateViewport(1024, 768), chromedp.Navigate(s.url))
	s.until(rowOf("own"))
	s.until(`!document.querySelector("tbody").textContent.includes("≥")`) // the holders have told their ages
	s.text(`window.row = [...document.querySelector("tbody").rows].slice(70).find(tr => !/^(own|order:0089)/.test(tr.textContent)), row.querySelector(".key").focus(), row.scrollIntoView({block: "center"}), ""`)
	key := s.text(`row.querySelector(".key").textContent`)

	// The panel of lost locks appears, and beside it each row takes two lines.
	_, err := s.redis.Client(nil).Del(t.Context(), "own").Result()
	require.NoError(t, err)
	require.ErrorIs(t, own.Unlock(), redislock.ErrLost)
	s.shows(`document.querySelector("#mishaps")`, `own\d+ \w+, \d\d:`)
	require.Equal(t, "true", s.text("String("+inView("row")+")"))

	s.queue(key, 1)
	s.until("row.sectionRowIndex === 0")
	require.Equal(t, "true", s.text("String("+inView("row")+")"))

	// A row that goes leaves the focus in the list.
	s.text(rowOf("order:0089") + `.querySelector(".key").focus(), ""`)
	require.NoError(t, locks[89].Unlock())
	s.until("!" + rowOf("order:0089") + ` && document.activeElement.closest("tbody")`)

	// On a telephone, lost locks come after the list, and a figure leads there.
	s.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateMobile))
	s.click("#to-mishaps")
	s.until(inView(`document.querySelector("#mishaps li")`))
	s.accessible()
	s.noComplaints()
}
