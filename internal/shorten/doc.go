// Package shorten bounds the keys, owners and classes that errors, logs, tables and labels show.
//
// It has no state and cannot fail. A result has at most [Max] bytes, and is valid UTF-8 if the text was. A text that
// fits is unchanged. Long texts stay distinct by a digest of 64 bits, but cannot be restored: a result is for display
// only.
package shorten
