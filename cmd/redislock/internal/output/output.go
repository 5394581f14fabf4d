//go:build unix

// Package output prints results, warnings and the library's log, as text or as JSON. It makes text from Redis safe for a
// terminal, and a stream that nobody reads does not block the holder of a lock.
package output

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/ui/survey"
	"golang.org/x/sys/unix"
)

// A Stream is a standard stream that remembers its first error. Any goroutine may write to it.
type Stream struct {
	to       io.Writer
	warnings backlog

	mu  sync.Mutex
	err error
}

func (o *Stream) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, err := o.to.Write(b)
	if o.err == nil {
		o.err = err
	}
	return n, err
}

func (o *Stream) Failure() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

// Size returns the size of the terminal, or nil if the output is none.
func (o *Stream) Size() *unix.Winsize {
	file, ok := o.to.(*os.File)
	if !ok {
		return nil
	}
	size, err := unix.IoctlGetWinsize(int(file.Fd()), unix.TIOCGWINSZ)
	if err != nil {
		return nil
	}
	return size
}

func (o *Stream) IsTerminal() bool { return o.Size() != nil }

// A Printer writes all that the command says, as text or as JSON.
type Printer struct {
	Out, ErrOut *Stream
	JSON, Quiet bool

	logLevel slog.LevelVar // of the library's log
}

func NewPrinter(out, errOut io.Writer) *Printer {
	return &Printer{Out: &Stream{to: out}, ErrOut: &Stream{to: errOut}}
}

// Warn reports something that does not end the process. It does not block, so its caller may hold a lock.
func (p *Printer) Warn(err error) {
	p.ErrOut.warnings.add(func() { p.printError(&exit.Error{Err: err}) })
}

// Notice tells a person something that is no fault.
func (p *Printer) Notice(format string, args ...any) {
	if !p.Quiet {
		p.Warn(fmt.Errorf(format, args...))
	}
}

// Explain is a notice that only a person at a terminal needs.
func (p *Printer) Explain(format string, args ...any) {
	if p.ErrOut.IsTerminal() {
		p.Notice(format, args...)
	}
}

// Complain reports why the process ends.
func (p *Printer) Complain(e *exit.Error) {
	p.Flush()
	p.printError(e)
}

// Flush waits until all warnings are written.
func (p *Printer) Flush() { p.ErrOut.warnings.flush() }

func (p *Printer) printError(e *exit.Error) {
	text := Message(e.Err)
	if !p.JSON {
		// The library's errors already have this prefix.
		fmt.Fprintln(p.ErrOut, "redislock:", Printable(strings.TrimPrefix(text, "redislock: ")))
		return
	}
	report := struct {
		Error   string         `json:"error"`
		Code    int            `json:"code,omitempty"` // omitted for a warning
		Holders []survey.Party `json:"holders,omitempty"`
	}{Error: text, Code: e.Code}
	if held, ok := errors.AsType[*redislock.HeldError](e.Err); ok {
		report.Holders = survey.Parties(held.Info.Holders)
	}
	p.Print(p.ErrOut, report)
}

// longestMessage is how many bytes of an error are shown. Its start says what failed, and its end says why.
const longestMessage = 2000

// Message returns the text of an error as one line of limited length.
func Message(err error) string {
	text := strings.ReplaceAll(ForShell.Replace(err.Error()), "\n", "; ")
	if len(text) > longestMessage {
		text = strings.ToValidUTF8(text[:longestMessage/2]+"..."+text[len(text)-longestMessage/2:], "")
	}
	return text
}

// Printable escapes what a terminal would act on. A server or another holder may have written part of a message.
func Printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsPrint(r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return b.String()
}

// Print writes v as one line of JSON. An error stays with the output.
func (p *Printer) Print(w io.Writer, v any) {
	encoder := json.NewEncoder(safeJSON{w})
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(v)
}

// safeJSON escapes the characters that JSON allows in a string but a terminal may act on, such as U+009B and U+202E.
// Each Write is a whole line.
type safeJSON struct{ to io.Writer }

func (s safeJSON) Write(line []byte) (int, error) {
	var b bytes.Buffer
	for _, r := range string(line) {
		if r < utf8.RuneSelf-1 || unicode.IsPrint(r) {
			b.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&b, `\u%04x`, unit)
		}
	}
	_, err := s.to.Write(b.Bytes())
	return len(line), err
}

// Log returns the option that sends the library's log to standard error.
func (p *Printer) Log() redislock.Option {
	options := slog.HandlerOptions{Level: &p.logLevel, ReplaceAttr: attrForShell}
	if p.Quiet {
		p.logLevel.Set(slog.LevelWarn)
	}
	var handler slog.Handler = slog.NewTextHandler(p.ErrOut, &options)
	if p.JSON {
		handler = slog.NewJSONHandler(safeJSON{p.ErrOut}, &options)
	}
	return redislock.WithLogger(slog.New(forOperators{handler}))
}

// EndLog drops all further records of the library's log.
func (p *Printer) EndLog() { p.logLevel.Set(math.MaxInt) }

// forOperators passes on warnings, errors, and the record that the server's configuration was changed.
type forOperators struct{ slog.Handler }

func (h forOperators) Handle(ctx context.Context, r slog.Record) error {
	switch {
	case strings.Contains(r.Message, "keyspace events switched on"):
		r.Message = "redislock: keyspace events switched on with CONFIG SET notify-keyspace-events, because of --keyspace-events auto"
	case r.Level < slog.LevelWarn, isShortDial(r):
		return nil
	}
	r.Message += FlagForPolling(r.Message)
	return h.Handler.Handle(ctx, r)
}

// isShortDial reports whether a record says only that the library has given up a dial for its subscription, to repeat it with
// more time. A slow handshake is enough for that. If the dials keep failing, the library says so in another record.
func isShortDial(r slog.Record) (is bool) {
	r.Attrs(func(a slog.Attr) bool {
		is = strings.HasPrefix(a.Value.String(), "no connection within")
		return !is
	})
	return is && strings.HasSuffix(r.Message, "subscription interrupted")
}

func (h forOperators) WithAttrs(attrs []slog.Attr) slog.Handler {
	return forOperators{h.Handler.WithAttrs(attrs)}
}

func (h forOperators) WithGroup(name string) slog.Handler {
	return forOperators{h.Handler.WithGroup(name)}
}

// Shown makes text from Redis safe for a terminal, since anybody may have written it, and shortens it.
func Shown(s string) string {
	if s == "" {
		return "-"
	}
	return survey.Display(s)
}

// Quoted is Shown for a sentence.
func Quoted(s string) string {
	if display := survey.Display(s); display != s {
		return display
	}
	return strconv.Quote(s)
}
