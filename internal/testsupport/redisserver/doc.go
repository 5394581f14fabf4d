// Package redisserver runs private redis-servers for tests (which use it through redistest), for the chaos run, and for
// benchmarks.
//
// # States
//
// A [Server] is running, frozen (from Freeze to Thaw) or down (from Kill to Run).
//
// # Invariants
//
// A server keeps its loopback address across restarts. On Linux, it ends at the latest with the process that started it.
//
// # Failures
//
// Start and Run fail if redis-server is not installed. A server that does not answer in time is killed, and the error
// includes its log.
package redisserver
