//go:build !go1.26

package protocol

import (
	"crypto/sha1"
	"encoding/hex"
)

// digest returns the name by which Redis knows a script, or "" in strict FIPS mode, for which Go 1.25 has no exceptions.
func digest(text string) string {
	h := sha1.New()
	if _, err := h.Write([]byte(text)); err != nil {
		return ""
	}
	return hex.EncodeToString(h.Sum(nil))
}
