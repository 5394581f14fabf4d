// Package harness has what the integration tests share. They test the library's guarantees through its public API, with
// the kinds of servers, clients and networks that users have; tests that need none of these are next to the code.
//
// [InBubble] runs a test in fake time, with miniredis. A [Wire] or a [Delayer] there decides what becomes of one
// request. [NewManager] makes a manager for a real server. test/README.md has a worked example.
package harness
