package ownvalue

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strconv"
	"strings"
)

// A Secret is the part of an owner value that nobody can guess: 96 random bits, drawn for
// one acquisition alone. Whoever knows the value can release the lock.
type Secret struct {
	text   [secretLen]byte
	preset string // the entire value, if a test program supplied it: see EnablePresets

	Mark Mark
}

// A Mark precedes the secret in an owner value, and tells other processes something about the holder. Most values have none.
type Mark string

const (
	Lingers Mark = "l." // the key may stay taken after its lock is released
	Leads   Mark = "e." // the holder is an elected leader
)

// IsOn reports whether a value has the mark.
func (m Mark) IsOn(value string) bool {
	return len(value) > secretLen && strings.HasSuffix(value[:len(value)-secretLen], "."+string(m))
}

const secretLen = 16 // 12 bytes in base64

// Draw generates the secret for an acquisition that has the given context.
var Draw = func(context.Context) (s Secret, err error) {
	var random [12]byte
	_, err = rand.Read(random[:])
	encoding.Encode(s.text[:], random[:])
	return s, err
}

// encoding has no character that means something in a queue member or in a hash tag.
var encoding = base64.RawURLEncoding

// Value returns the owner value manager.number.secret, so that a key in Redis shows which manager holds it, and with
// which of its locks.
func (s Secret) Value(manager string, number uint64) string {
	if s.preset != "" {
		return s.preset
	}
	var buf [80]byte
	text := append(append(buf[:0], manager...), '.')
	text = append(strconv.AppendUint(text, number, 10), '.')
	return string(append(append(text, s.Mark...), s.text[:]...))
}

// Parse returns the manager and the lock number in an owner value. It reports whether this library generated the value.
// Newer versions may put more parts between the number and the secret.
func Parse(value string) (manager string, number uint64, ok bool) {
	manager, rest, _ := strings.Cut(value, ".")
	digits, rest, found := strings.Cut(rest, ".")
	if !found || len(manager) == 1 { // the prefixes S, P, M and B mark values that are not themselves owner values
		return "", 0, false
	}
	secret := rest[strings.LastIndexByte(rest, '.')+1:]
	if len(secret) != secretLen {
		return "", 0, false
	}
	var random [secretLen]byte // with room for input that is not a valid secret
	_, err := encoding.Decode(random[:], []byte(secret))
	number, numberErr := strconv.ParseUint(digits, 10, 64)
	if err != nil || numberErr != nil {
		return "", 0, false
	}
	return manager, number, true
}

// ChallengePrefix and the id of a manager are the value of a challenge to that manager: see challenge.lua.
const ChallengePrefix = "redislock:challenge:"

// IsChallenge reports whether a value is that of a challenge.
func IsChallenge(value string) bool { return strings.HasPrefix(value, ChallengePrefix) }

// ManagerOf returns the manager that a generated owner value or a challenge names.
func ManagerOf(value string) (manager string, ok bool) {
	if manager, ok = strings.CutPrefix(value, ChallengePrefix); !ok {
		manager, _, ok = Parse(value)
	}
	return manager, ok
}

// IsOurs reports whether a key's value was made by this library: an owner value, a challenge, or one that marks a key as
// shared, broken or in its minimum hold.
func IsOurs(value string) bool {
	_, ok := ManagerOf(value)
	isMarked := len(value) > 2 && value[1] == '.' && strings.Contains("SPMB", value[:1])
	return ok || isMarked
}

// IsMinHold reports whether this library has made a value for a key in its minimum hold: "M." and then a generated owner
// value, or else the id of a manager and the number of a lock.
func IsMinHold(value string) bool {
	rest, ok := strings.CutPrefix(value, "M.")
	if !ok {
		return false
	}
	_, _, generated := Parse(rest)
	manager, digits, _ := strings.Cut(rest, ".")
	_, err := strconv.ParseUint(digits, 10, 64)
	return generated || (len(manager) == managerLen && err == nil)
}

const managerLen = 16

// ID returns a name for an owner value that is safe to show, as it does not reveal the value. A value chosen by the
// caller could be guessed and checked against its ID, so all such values share one ID. A minimum hold has an ID of
// its own.
func ID(value string) string {
	if _, _, ok := Parse(value); !ok && !IsMinHold(value) {
		return "chosen"
	}
	var buf [80]byte
	sum := sha256.Sum256(append(buf[:0], value...))
	var text [12]byte
	hex.Encode(text[:], sum[:6])
	return string(text[:])
}

type presetKey struct{}

// EnablePresets makes Draw take the value from the context, if With has put one there. It is for programs that test the
// library and need to know in advance which acquisition a value belongs to. Their values must be as unique as random
// ones. Call it before creating any manager.
func EnablePresets() {
	random := Draw
	Draw = func(ctx context.Context) (Secret, error) {
		if next, ok := ctx.Value(presetKey{}).(func() string); ok {
			return Secret{preset: next()}, nil
		}
		return random(ctx)
	}
}

// With returns a context that presets the owner value of one acquisition: see EnablePresets.
func With(ctx context.Context, value string) context.Context {
	return WithEach(ctx, func() string { return value })
}

// WithEach is like With for a call that draws several secrets: next returns each value.
func WithEach(ctx context.Context, next func() string) context.Context {
	return context.WithValue(ctx, presetKey{}, next)
}
