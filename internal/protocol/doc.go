// Package protocol defines what the library exchanges with Redis: the names of keys and channels (keys.go), the scripts
// (script.go, lua), the encoding of requests (commands.go), the decoding of replies (reply.go), and what an error means
// for the failed request (failure.go). docs/protocol.md explains the design.
//
// The package is pure: it sends nothing, waits for nothing and keeps no state, so every function may be called from any
// goroutine. It knows nothing about locks, lines or managers, and relies on the caller to say whether there is one
// server, a cluster or a quorum. Malformed input is an error; the package never guesses.
package protocol
