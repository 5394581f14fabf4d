package adaptertest

import (
	"log"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
)

// A Transcript keeps what is logged, by any goroutine.
type Transcript struct {
	mu   sync.Mutex
	text strings.Builder
}

// DefaultTranscript returns a transcript of slog.Default until the test ends. The test must not be parallel.
func DefaultTranscript(t testing.TB) *Transcript {
	transcript := new(Transcript)
	setDefault(t, transcript.Logger())
	return transcript
}

func setDefault(t testing.TB, logger *slog.Logger) {
	before, output, flags := slog.Default(), log.Writer(), log.Flags()
	slog.SetDefault(logger)
	t.Cleanup(func() {
		slog.SetDefault(before)
		log.SetOutput(output) // SetDefault has changed these too
		log.SetFlags(flags)
	})
}

// Logger returns a logger that writes warnings and errors to the transcript.
func (tr *Transcript) Logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(tr, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (tr *Transcript) Write(p []byte) (int, error) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.Write(p)
}

func (tr *Transcript) String() string {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return tr.text.String()
}

// Await returns when the transcript contains the text, and fails the test if that takes a minute.
func (tr *Transcript) Await(t testing.TB, text string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !strings.Contains(tr.String(), text); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("the log does not say %q:\n%s", text, tr)
		}
	}
}
