module github.com/redislock/redislock/adapters/pgx

go 1.27.0

// The adapter is developed and tested together with the library beside it. Go ignores this
// line in the modules that use the adapter.
replace github.com/redislock/redislock => ../..

require (
	github.com/jackc/pgx/v5 v5.14.1
	github.com/redislock/redislock v0.0.0-20270110123631-bf4147aeb8ff
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/redis/go-redis/v9 v9.24.1 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	golang.org/x/sys v0.50.0 // indirect
	golang.org/x/text v0.41.0 // indirect
)
