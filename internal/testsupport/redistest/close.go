package redistest

import "github.com/redis/go-redis/v9"

// Closer returns a function that closes a client, for Cleanup.
func Closer(client redis.UniversalClient) func() { return func() { _ = client.Close() } }
