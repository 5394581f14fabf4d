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

	// Another row passes it, and takes the focus along. A figure that appears moves nothing.
	s.text(rowOf("order:0050") + `.querySelector(".key").focus({preventScroll: true}), ""`)
	s.queue("order:0050", 2)
	s.shows(firstKey, "order:0050")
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
