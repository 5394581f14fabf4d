// Package ownvalue makes the owner values of locks.
//
// # States
//
// The only state is [Draw], which [Foresee] replaces in programs that check the library.
//
// # Invariants
//
// A generated value names its manager and lock, and has 96 random bits drawn for one acquisition. Its [ID] does not
// reveal it.
//
// # Failures
//
// Draw fails only if the system's random source does. [Parse] reports false for a value of any other form.
package ownvalue
