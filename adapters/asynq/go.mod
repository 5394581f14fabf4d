module github.com/redislock/redislock/adapters/asynq

go 1.27.0

// This module is tested with the library that it stands beside. Who requires it is not
// concerned: a replacement counts only in the module that is built.
replace github.com/redislock/redislock => ../..

require (
	github.com/alicebob/miniredis/v2 v2.41.0
	github.com/hibiken/asynq v0.26.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/redislock/redislock v0.0.0-20270110123631-bf4147aeb8ff
	github.com/stretchr/testify v1.12.1
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/robfig/cron/v3 v3.0.1 // indirect
	github.com/spf13/cast v1.10.0 // indirect
	github.com/yuin/gopher-lua v1.1.1 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/sys v0.50.0 // indirect
	golang.org/x/time v0.14.0 // indirect
	google.golang.org/protobuf v1.36.10 // indirect
)
