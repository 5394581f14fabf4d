package browsertest

import (
	"fmt"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"github.com/stretchr/testify/require"
)

var windows = [][2]int64{{320, 568}, {667, 375}, {768, 1024}, {1024, 768}, {1440, 900}}

// inView returns JavaScript for whether an element can be seen and hit in its middle.
func inView(element string) string {
	return `(e => (r => e.contains(document.elementFromPoint(r.x + r.width/2, r.y + r.height/2)))(e.getBoundingClientRect()))(` + element + `)`
}

// clickRow scrolls to a key, and opens it with the mouse.
func (s *scene) clickRow(key string) {
	s.t.Helper()
	button := rowOf(key) + `?.querySelector(".key")`
	s.until(button)
	s.text(button + `.scrollIntoView({block: "center"}), ""`)
	s.do(chromedp.MouseClickXY(s.middleOf(button)))
	s.opened(key)
}

func TestKeysAreReadableAtEveryWidth(t *testing.T) {
	const key = "shop:order:1234567"
	s := newScene(t)
	s.hold("billing", key)
	s.do(chromedp.Navigate(s.url))
	s.until(rowOf(key))
	readable := func(t *testing.T) {
		require.Equal(t, "true", s.text(`String((e => e.clientWidth >= 100 &&
			[e, ...e.children].every(part => part.scrollWidth <= part.clientWidth))(`+firstKey+`))`), s.text(`String(`+firstKey+`.clientWidth)`))
		require.Empty(t, s.text(check))
	}
	for _, panel := range []bool{false, true} {
		if panel {
			s.choose(key)
		}
		for _, window := range append(windows, [2]int64{740, 360}, [2]int64{870, 600}, [2]int64{1100, 800}, [2]int64{1250, 800}) {
			s.do(chromedp.EmulateViewport(window[0], window[1]))
			t.Run(fmt.Sprintf("%d,panel=%v", window[0], panel), readable)
		}
	}
}

func TestNarrowListKeepsANumberInOneLine(t *testing.T) {
	s := newScene(t)
	keys := map[string]string{"shop:order:412": "412", "shop:warehouse:north:order:1234567890": "1234567890"}
	for key := range keys {
		s.hold("billing", key)
	}
	s.do(chromedp.EmulateViewport(320, 568), chromedp.Navigate(s.url))
	for key, number := range keys {
		s.until(rowOf(key))
		require.Equal(t, "1", s.text(fmt.Sprintf(`(key => {
			const text = [...key.lastChild.childNodes, ...key.firstChild.childNodes].find(n => n.data?.endsWith(%[1]q)), range = new Range();
			range.setStart(text, text.length - %[1]q.length);
			range.setEnd(text, text.length);
			return String(range.getClientRects().length);
		})(%[2]s.querySelector(".key"))`, number, rowOf(key))), key)
	}
	s.do(chromedp.EmulateViewport(700, 568))
	s.until(`[...document.querySelectorAll("tbody .key")].every(key => key.clientHeight < 30)`)
}

func TestARowFarDownOpensInView(t *testing.T) {
	s := newScene(t)
	s.holdMany(100)
	for _, window := range windows {
		s.do(chromedp.EmulateViewport(window[0], window[1]), chromedp.Navigate(s.url+"?sort=key"))
		for _, key := range []string{"order:0050", "order:0099"} {
			s.clickRow(key)
			for _, part := range []string{"#chosen-key", "#chosen header button", "#chosen .who b"} {
				require.Equal(t, "true", s.text(`String(`+inView(`document.querySelector("`+part+`")`)+`)`), "%v %s %s", window, key, part)
			}
			if window[0] >= 1000 {
				require.Equal(t, "true", s.text(`String(`+inView(rowOf(key))+`)`), "%v %s", window, key)
			}
			s.do(chromedp.KeyEvent(kb.Escape))
			s.until(chosen + ".hidden && " + inView(rowOf(key)))
		}
	}
	s.noComplaints()
}

func TestBackAndEscapeUndoOneStep(t *testing.T) {
	s := newScene(t)
	s.holdMany(2)
	s.do(chromedp.Navigate(s.url))
	steps := s.text("String(history.length)")
	s.choose("order:0001")
	require.Equal(t, "1", s.text("String(history.length - "+steps+")"))
	s.text(`history.back(), ""`)
	s.until(chosen + `.hidden && !document.querySelector("tr.on")`)
	s.text(`history.forward(), ""`)
	s.opened("order:0001")

	s.search("0001")
	s.shows(`document.querySelector("#found")`, "1 found")
	s.do(chromedp.KeyEvent(kb.Escape))
	s.until(rowOf("order:0000"))
	require.Equal(t, "false", s.text("String("+chosen+".hidden)"))
	s.do(chromedp.KeyEvent(kb.Escape))
	s.until(chosen + ".hidden")
	s.noComplaints()
}
