// Package redislocktest supports unit tests of services that use redislock. It provides a [redislock.LockManager] with an
// in-process Redis, and simulates the situations that a service must be ready for.
//
//	locks := redislocktest.New(t)
//	service := NewService(locks.LockManager)
//
//	locks.Hold("order:42", 30*time.Second) // somebody else holds the lock
//	locks.Lose("order:42")                 // whoever holds it has lost it
//	locks.Down()                           // Redis is gone; Up
//	locks.Slow(time.Hour)                  // Redis hangs; Slow(0)
//	locks.Another()                        // for a second instance of the service
//	locks.CutOff(instance)                 // Redis is gone for that instance alone; Reconnect
//
// service_test.go has a test for each of them; https://github.com/redislock/redislock/blob/main/docs/testing.md explains
// one.
//
// # Time
//
// If time matters, run the test in a [testing/synctest] bubble. Sleeping costs nothing there, and Redis uses the same
// clock as your code: after time.Sleep(30*time.Second), and not a moment sooner, leases of 30 s have ended both in
// Redis and for their holders.
//
//	synctest.Test(t, func(t *testing.T) {
//		locks := redislocktest.New(t) // in the bubble, with its t
//		…
//	})
//
// A bubble's clock stops while a goroutine waits for a real socket, so do not use [net/http/httptest.NewServer] there.
// Use [net/http/httptest.NewTestServer], whose network is in memory, or [net/http/httptest.NewRecorder].
//
// If your code needs a real connection, for example to a database, test it outside a bubble.
// Everything works there too, but in real time, so keep TTLs short.
//
// # What differs from a real Redis
//
// The server is a single miniredis, which has no replicas and sends no notifications when keys are deleted:
//
//   - [redislock.WithReplicas] makes every acquisition fail, and [redislock.KeyspaceRequired] makes [New] fail. Leave
//     these options out.
//   - [redislock.WithRestartGuard] limits TTLs, but never holds a lock back: the server seems to have been up for years.
//   - Use [Manager.Lose] to take a lock away. If a test deletes the key directly, this server sends no keyspace event,
//     and waiters may take a second to notice.
package redislocktest
