// Package errs has the errors that several parts of a manager return, and the functions that combine them.
//
// It has no state. Every error that it makes reads as one line, can be compared with ==, and exposes each of its causes
// to errors.Is and errors.As.
package errs
