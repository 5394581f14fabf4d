module github.com/redislock/redislock/adapters/idempotency

go 1.27.0

// The adapter is developed and tested together with the library beside it. Go ignores this
// line in the modules that use the adapter.
replace github.com/redislock/redislock => ../..

require (
	github.com/alicebob/miniredis/v2 v2.41.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/redislock/redislock v0.0.0-20270110123631-bf4147aeb8ff
	github.com/stretchr/testify v1.12.1
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/yuin/gopher-lua v1.1.1 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/sys v0.50.0 // indirect
)
