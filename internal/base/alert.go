package base

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"
)

// AlertEvery is how often the same alert is logged at most.
const AlertEvery = time.Minute

// alerts limits the rate of Alert. It has its own mutex.
type alerts struct {
	log *slog.Logger // the user's; nil: there is none

	mu   sync.Mutex
	last map[[2]string]time.Time // by text and subject
}

// Alert logs something that only an operator can mend. Unlike other records, it goes to slog.Default if the user has
// given no logger. The same text about the same subject, such as a server, is logged once in AlertEvery; subjects must
// be few. The caller does not hold the mutex.
func (h *Base) Alert(level slog.Level, subject, text string, args ...any) {
	if h.alerts.isDue([2]string{text, subject}) {
		h.logger(cmp.Or(h.alerts.log, slog.Default())).Log(context.Background(), level, "redislock: "+text, args...)
	}
}

// AlertLater calls Alert at the next Exit. The caller holds the mutex.
func (h *Base) AlertLater(level slog.Level, subject, text string, args ...any) {
	h.Mu.Later(func() { h.Alert(level, subject, text, args...) })
}

func (a *alerts) isDue(topic [2]string) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if last, ok := a.last[topic]; ok && time.Since(last) < AlertEvery {
		return false
	}
	if a.last == nil {
		a.last = make(map[[2]string]time.Time)
	}
	a.last[topic] = time.Now()
	return true
}
