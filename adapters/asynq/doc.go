// Package asynqlock coordinates asynq (github.com/hibiken/asynq) across the instances of a service. [RunScheduler] runs
// the scheduler of periodic tasks in one instance, so that a task is enqueued once rather than once per instance.
// [Limit] bounds how many tasks of a kind are processed at a time across all servers.
package asynqlock

import (
	"fmt"
	"time"

	"github.com/redislock/redislock"
)

// lease is how long a lock outlives the process that holds it.
const lease = 15 * time.Second

func invalid(text string) error {
	return fmt.Errorf("asynqlock: %w: %s", redislock.ErrInvalidArgument, text)
}
