package idempotency

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// A key is an Idempotency-Key in its spellings. The draft asks for a quoted string (RFC 8941, section 3.3.3), and many
// clients send the bare text; both mean the same key.
//
// A request is locked and stored under the plain spelling. Earlier releases have stored answers under the others too.
type key struct {
	sent   string
	plain  string // bare, unless that would begin with a quote
	quoted string // without parameters
}

var escape = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// parseKey reads the lines of the header field, of which the first is not empty.
func parseKey(lines []string) (key, error) {
	sent := lines[0]
	if slices.ContainsFunc(lines, func(line string) bool { return line != sent }) {
		return key{}, errors.New("the request has more than one")
	}
	text := sent
	if sent[0] == '"' {
		var err error
		if text, err = unquote(sent); err != nil {
			return key{}, err
		}
	}
	if text == "" {
		return key{}, errors.New("it is empty")
	}
	k := key{sent: sent, plain: text, quoted: `"` + escape.Replace(text) + `"`}
	if text[0] == '"' {
		k.plain = k.quoted
	}
	return k, nil
}

// unquote returns the text of a quoted string. Parameters after it have no meaning, and are ignored.
func unquote(s string) (string, error) {
	var text []byte
	for i := 1; i < len(s); i++ {
		switch s[i] {
		case '"':
			if rest := s[i+1:]; rest != "" && rest[0] != ';' {
				return "", errors.New("text follows the closing quote")
			}
			return string(text), nil
		case '\\':
			if i++; i == len(s) || s[i] != '"' && s[i] != '\\' {
				return "", errors.New("only a quote or a backslash may follow a backslash")
			}
		}
		text = append(text, s[i])
	}
	return "", errors.New("the closing quote is missing")
}

// sought returns the spellings under which the key's answer may be stored.
func (k key) sought() []string {
	if k.sent == k.quoted {
		return slices.Compact([]string{k.sent, k.plain})
	}
	return slices.Compact([]string{k.sent, k.plain, k.quoted})
}

// digest hashes the parts into a name of fixed length. Each part is prefixed with its length, so different parts give
// different names.
func digest(parts ...string) string {
	hash := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(hash, "%d:%s", len(part), part)
	}
	return hex.EncodeToString(hash.Sum(nil))
}
