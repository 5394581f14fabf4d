package survey_test

import (
	"encoding/base64"
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/ui/survey"
)

func TestKeyDisplayFormat(t *testing.T) {
	for text, want := range map[string]string{
		"order:42":               "order:42",
		`a b\n "c" é`:            `a b\n "c" é`,
		strings.Repeat("k", 256): strings.Repeat("k", 256),
		"":                       `""`,
		" a":                     `" a"`,
		"a ":                     `"a "`,
		`"a"`:                    `"\"a\""`,
		"a\nb\x00\u009b":         `"a\nb\x00\u009b"`,
		"\u202Ea":                `"\u202ea"`,
		"bad\xff\xfe":            `"bad\xff\xfe"`,
		// The digest is that of the test vector of FIPS 180-2, a million times "a".
		strings.Repeat("a", 1_000_000): `"` + strings.Repeat("a", 234) + `"...#cdc76e5c9914fb92`,
	} {
		require.Equal(t, want, survey.Display(text))
	}
}

func FuzzKeysStayDistinct(f *testing.F) {
	long := strings.Repeat("é", 200)
	f.Add("bad\xff", "bad\xfe")
	f.Add("bad\xff", "bad\uFFFD")
	f.Add("bad\xff", `"bad\xff"`)
	f.Add(long+"1"+long, long+"2"+long)
	f.Add(long, survey.Display(long))
	f.Add(strings.Repeat("\xff", 63), strings.Repeat("\xff", 64))
	f.Add(strings.Repeat("\n", 127), strings.Repeat("\n", 128))
	f.Fuzz(func(t *testing.T, a, b string) {
		require.Equal(t, a == b, survey.Display(a) == survey.Display(b))
		for _, key := range []string{a, b} {
			shown := survey.Display(key)
			require.LessOrEqual(t, len(shown), 256)
			require.True(t, utf8.ValidString(shown))
			require.False(t, strings.ContainsFunc(shown, func(r rune) bool { return !strconv.IsPrint(r) }))

			data, err := json.Marshal(survey.KeyOf(key))
			require.NoError(t, err)
			var read survey.Key
			require.NoError(t, json.Unmarshal(data, &read))
			if read.KeyBase64 != "" {
				raw, err := base64.StdEncoding.DecodeString(read.KeyBase64)
				require.NoError(t, err)
				read.Key = string(raw)
			}
			require.Equal(t, key, read.Key)
		}
	})
}
