//go:build !invariants

package base

// ChecksInvariants reports whether the build tag "invariants" is set. Without the tag, all checks compile to nothing.
const ChecksInvariants = false
