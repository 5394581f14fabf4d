package shorten_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/shorten"
)

func TestTextKeepsBothEndsAndWholeCharacters(t *testing.T) {
	fits := strings.Repeat("x", shorten.Max)
	require.Equal(t, fits, shorten.Text(fits))
	for _, filler := range []string{"x", "é", "€", "😀", "\x80"} {
		for shift := range 4 {
			pad := strings.Repeat("-", shift)
			text := "begin" + pad + strings.Repeat(filler, shorten.Max) + pad + "end"
			short := shorten.Text(text)
			require.LessOrEqual(t, len(short), shorten.Max)
			require.Equal(t, utf8.ValidString(text), utf8.ValidString(short), "%q", short)
			require.True(t, strings.HasPrefix(short, "begin") && strings.HasSuffix(short, "end"), "%q", short)
			require.Contains(t, short, fmt.Sprint(len(text), " bytes"))
		}
	}
}

func TestTextsThatDifferInTheMiddleStayDistinct(t *testing.T) {
	side := strings.Repeat("x", shorten.Max)
	require.NotEqual(t, shorten.Text(side+"a"+side), shorten.Text(side+"b"+side))
}

func TestTextDoesNotCopyAHugeText(t *testing.T) {
	text := strings.Repeat("k", 8<<20+1)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	short := shorten.Text(text)
	runtime.ReadMemStats(&after)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(len(text)/2))
	sum := sha256.Sum256([]byte(text))
	require.Contains(t, short, fmt.Sprintf("#%x)", sum[:8]))
}

func TestLoggerShortensKeysAlsoInErrors(t *testing.T) {
	var out strings.Builder
	key := strings.Repeat("k", 10_000)
	log := shorten.Logger(slog.New(slog.NewTextHandler(&out, nil))).With("service", "shop")
	log.Warn("failed", "key", key, "token", 7, "error", errors.New("no right to '"+key+"'"))
	require.Less(t, out.Len(), 3*shorten.Max)
	require.Contains(t, out.String(), fmt.Sprintf("service=shop key=%q token=7 error=\"no right to", shorten.Text(key)))
}
