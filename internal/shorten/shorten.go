package shorten

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"strings"
	"unicode/utf8"
)

// Max is how many bytes of a key, owner or class are shown.
const Max = 256

// tailLen is how many of the bytes shown come from the end of a text, where similar keys tend to differ.
const tailLen = 48

// Text returns s if it fits into Max bytes, and otherwise its beginning, its length, a digest and its end.
func Text(s string) string {
	if len(s) <= Max {
		return s
	}
	gap := fmt.Sprintf("...(%d bytes, #%x)...", len(s), digest(s)[:8])
	from := len(s) - tailLen
	for n := 1; n < utf8.UTFMax && !utf8.RuneStart(s[from]); n++ {
		from++
	}
	return Head(s, Max-len(gap)-tailLen) + gap + s[from:]
}

// digest returns the SHA-256 of s. It copies s piece by piece, as s may be a huge key that is about to be refused.
func digest(s string) []byte {
	hash := sha256.New()
	var piece [1024]byte
	for s != "" {
		n := copy(piece[:], s)
		hash.Write(piece[:n])
		s = s[n:]
	}
	return hash.Sum(nil)
}

// Head returns the first n bytes of s, or fewer so as not to cut a character in two.
func Head(s string, n int) string {
	if len(s) <= n {
		return s
	}
	for least := max(n-utf8.UTFMax+1, 0); n > least && !utf8.RuneStart(s[n]); {
		n--
	}
	return s[:n]
}

// In shortens key wherever a message repeats it, as some errors of Redis do.
func In(message, key string) string {
	if len(key) <= Max {
		return message
	}
	return strings.ReplaceAll(message, key, Text(key))
}

// Logger returns a logger that shortens the keys, owners and classes of its records, and passes them on to log.
func Logger(log *slog.Logger) *slog.Logger { return slog.New(handler{log.Handler()}) }

type handler struct{ slog.Handler }

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs)}
}
func (h handler) WithGroup(name string) slog.Handler { return handler{h.Handler.WithGroup(name)} }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	short, key := slog.NewRecord(r.Time, r.Level, r.Message, r.PC), ""
	for a := range r.Attrs {
		switch value := a.Value.Any().(type) {
		case string:
			switch a.Key {
			case "key":
				key = value
				fallthrough
			case "owner", "name", "class":
				a.Value = slog.StringValue(Text(value))
			}
		case error:
			if len(key) > Max {
				a.Value = slog.StringValue(In(value.Error(), key))
			}
		}
		short.AddAttrs(a)
	}
	return h.Handler.Handle(ctx, short)
}
