package redislockui

import "time"

const (
	slotTime = 5 * time.Second
	slots    = 180 // a quarter of an hour
)

// A slot records the activity during one slotTime. The first two fields cover all processes and are known only while
// the page has viewers. The others cover this process and are always known.
type slot struct {
	Waiting   *int     // peak number of waiters
	Handovers *float64 // peak handovers per second that were seen, a lower bound

	OwnHandovers int
	OwnLosses    int
}

// A history has the slots of the last quarter of an hour.
type history struct {
	ring  [slots]slot
	last  int64 // the number of the newest slot, counted from 1970
	began int64 // the number of the first slot with data on this process
}

func historyFrom(now time.Time) history {
	n := now.UnixNano() / int64(slotTime)
	return history{last: n, began: n}
}

// at returns the slot for t, which must be close to the current time.
func (h *history) at(t time.Time) *slot {
	n := t.UnixNano() / int64(slotTime)
	if n > h.last {
		for i := max(h.last+1, n-slots+1); i <= n; i++ {
			h.ring[i%slots] = slot{}
		}
		h.last = n
	}
	if n <= h.last-slots { // a long-delayed event, or a clock that was set back
		n = h.last - slots + 1
	}
	return &h.ring[n%slots]
}

// plots is the JSON form of the history, with one value per slot. The last slot is incomplete.
type plots struct {
	End       int64      `json:"end"`  // when the last slot ends, in ms since 1970
	Step      int64      `json:"step"` // ms
	Waiting   []*int     `json:"waiting"`
	Handovers []*float64 `json:"handovers"`

	OwnHandovers []*float64 `json:"own_handovers,omitempty"` // per second
	OwnLosses    []int      `json:"own_losses,omitempty"`
}

func (h *history) plots(now time.Time, own bool) plots {
	h.at(now)
	p := plots{End: (h.last + 1) * slotTime.Milliseconds(), Step: slotTime.Milliseconds()}
	for i := h.last - slots + 1; i <= h.last; i++ {
		s := h.ring[i%slots]
		p.Waiting, p.Handovers = append(p.Waiting, s.Waiting), append(p.Handovers, s.Handovers)
		if own {
			var rate *float64
			if i >= h.began {
				elapsed := now.Sub(time.Unix(0, i*int64(slotTime))) // less than slotTime for the last slot
				rate = atLeast(nil, float64(s.OwnHandovers)/min(max(elapsed, time.Second), slotTime).Seconds())
			}
			p.OwnHandovers = append(p.OwnHandovers, rate)
			p.OwnLosses = append(p.OwnLosses, s.OwnLosses)
		}
	}
	return p
}

// atLeast returns a pointer to the greater of *have and n.
func atLeast[N int | float64](have *N, n N) *N {
	if have != nil && *have > n {
		return have
	}
	return &n
}
