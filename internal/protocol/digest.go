package protocol

import (
	"crypto/fips140"
	"crypto/sha1"
	"encoding/hex"
)

// digest returns the name by which Redis knows a script. SHA-1 protects nothing here, so it is allowed in strict FIPS mode.
func digest(text string) string {
	var sum [sha1.Size]byte
	fips140.WithoutEnforcement(func() { sum = sha1.Sum([]byte(text)) })
	return hex.EncodeToString(sum[:])
}
