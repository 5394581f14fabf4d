// Package clock converts times between a server's clock and this process's clock. It always errs on the early side, so
// the process never relies on a lease for longer than the server keeps it.
//
// # States
//
// A [Server] knows nothing at first, and then keeps one reading. A new reading replaces it if its round trip was no
// longer, or if it is more than 10 s newer.
//
// # Invariants
//
// At and Local never return a time that is too late, provided that the clocks' rates differ by at most 0.1 %. Estimate
// makes no such allowance.
//
// # Failures
//
// Nothing here returns an error. Contradicts detects a clock that was set or replaced; the caller must then discard the
// reading.
package clock
