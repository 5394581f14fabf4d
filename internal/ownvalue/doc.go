// Package ownvalue generates the owner values of locks.
//
// A generated value names its manager and lock, and has 96 random bits drawn for one acquisition. Its [ID] does not
// reveal it. [Parse] reports false for a value of any other form.
//
// The only state is [Draw], which [EnablePresets] replaces in programs that test the library. Draw fails only if the
// system's random source does.
package ownvalue
