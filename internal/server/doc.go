// Package server tracks what a manager learns about its servers, and handles failed requests for both backends. It knows
// nothing of locks.
//
// # States
//
// A [Server] is a pipeline with a record of the loaded scripts and of the server's clock. An [Attempt] counts the
// failures of one request, and a [Hedge] the copies that were sent because a connection stalled. [Replies] resends failed
// requests according to a backend's [RetryPolicy]. A [ServerSet] sends in the background until StopSending, and after
// that only through Join and the Base's SendRemaining.
//
// The manager's mutex guards all these types.
//
// # Invariants
//
//   - Of several copies of a request exactly one outcome counts: the first answer, or else the last failure.
//   - A server's clock is forgotten whenever another server may answer, and replies to earlier requests do not restore
//     it.
//
// # Failures
//
// Join returns in time even if no server answers, and returns an error if too few have answered. A request that keeps
// failing is logged at most once a minute for each server.
package server
