// Package redistest starts redis-servers for tests. Each listens on a free loopback port, keeps its files in a
// temporary folder, and is removed when the test ends.
//
// # States
//
// A [Server] is running, frozen (from Freeze to Thaw) or down (from Kill to Run).
//
// # Invariants
//
// A server belongs to one test, and keeps its address across restarts. Its clients are closed when the test ends.
//
// # Failures
//
// An error in starting or controlling a server fails the test. If a test still runs five minutes after it started a
// server, the process panics and prints all goroutines. For a machine without redis-server, see [NeedServer].
package redistest
