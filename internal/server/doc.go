// Package server tracks what a manager learns about its Redis servers, and retries failed requests for packages queue and
// redlock. It knows nothing of locks.
//
// # States
//
// A [Server] is a pipeline with a record of the loaded scripts and of the server's clock. An [Attempt] counts the
// failures of one request, and a [Hedge] the copies that were sent because a connection stalled. [Replies] resends failed
// requests according to a backend's [RetryPolicy]. A [ServerSet] sends in the background until StopSending. From then on,
// requests are sent only when Join or base.Base.SendRemaining is called.
//
// The manager's mutex guards all these types.
//
// # Invariants
//
//   - Of several copies of a request exactly one outcome counts: the first answer, or else the last failure.
//   - A server's clock reading is discarded whenever another server may have taken over its address. Replies to requests
//     sent before that are not used as readings.
//
// # Failures
//
// [ServerSet.Join] returns within base.CloseTimeout even if no server answers, with an error if too few have. A request that
// keeps failing is logged at most once a minute for each server.
package server
