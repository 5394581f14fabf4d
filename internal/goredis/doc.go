// Package goredis has what the library knows of go-redis beyond its documented API: private fields, names of functions,
// and texts of errors. No other package of the library reflects on go-redis.
//
// Each function says which fault it prevents, and what happens if go-redis changes. Most would fail silently, so each has a
// test against the real go-redis that fails instead. To try a new version:
//
//	test/compat/clients/with.sh latest go test ./internal/goredis
//
// The package has no state, and knows nothing of the rest of the library. A function that takes a redis.UniversalClient
// and calls its methods may run a user's code, and so is called without the manager's mutex.
package goredis
