package base

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"
)

// AlertInterval is the shortest time between two records of the same alert.
const AlertInterval = time.Minute

// alerts limits the rate of Alert. It has its own mutex.
type alerts struct {
	log *slog.Logger // the user's logger, or nil

	mu   sync.Mutex
	last map[[2]string]lastAlert // by text and subject
}

type lastAlert struct {
	at      time.Time
	omitted int // alerts suppressed since that time
}

// Alert logs a problem that only an operator can fix. Unlike other records, it goes to slog.Default if the user has set
// no logger. The same text about the same subject, such as a server, is logged once per AlertInterval, with the number
// of omitted alerts. There must be few distinct subjects. The caller does not hold the mutex.
func (b *Base) Alert(level slog.Level, subject, text string, args ...any) {
	due, omitted := b.alerts.isDue([2]string{text, subject})
	if omitted > 0 {
		args = append(slices.Clip(args), "omitted", omitted)
	}
	if due {
		b.logger(b.alertLogger()).Log(context.Background(), level, "redislock: "+text, args...)
	}
}

// alertLogger returns the user's logger, or else slog.Default.
func (b *Base) alertLogger() *slog.Logger { return cmp.Or(b.alerts.log, slog.Default()) }

// Incident logs an event of a lock that must not go unnoticed. The user's logger gets a record each time. Without such
// a logger, Incident is the same as Alert. The caller does not hold the mutex.
func (b *Base) Incident(level slog.Level, subject, text string, args ...any) {
	if b.alerts.log == nil {
		b.Alert(level, subject, text, args...)
		return
	}
	b.Log.Log(context.Background(), level, "redislock: "+text, args...)
}

// IncidentLater calls Incident at the next UnlockAndRun.
func (b *Base) IncidentLater(level slog.Level, subject, text string, args ...any) {
	b.Mu.Later(func() { b.Incident(level, subject, text, args...) })
}

// AlertLater calls Alert at the next UnlockAndRun.
func (b *Base) AlertLater(level slog.Level, subject, text string, args ...any) {
	b.Mu.Later(func() { b.Alert(level, subject, text, args...) })
}

// WarnSeldom is Warn with the rate limit of Alert.
func (b *Base) WarnSeldom(text string, args ...any) {
	if b.alerts.log != nil {
		b.AlertLater(slog.LevelWarn, "", text, args...)
	}
}

func (a *alerts) isDue(topic [2]string) (due bool, omitted int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	last, ok := a.last[topic]
	if ok && time.Since(last.at) < AlertInterval {
		a.last[topic] = lastAlert{last.at, last.omitted + 1}
		return false, 0
	}
	if a.last == nil {
		a.last = make(map[[2]string]lastAlert)
	}
	a.last[topic] = lastAlert{at: time.Now()}
	return true, last.omitted
}
