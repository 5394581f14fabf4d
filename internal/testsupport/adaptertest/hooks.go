package adaptertest

import (
	"context"
	"sync/atomic"

	"github.com/redis/go-redis/v9"
)

// afterReply is a hook that is called between a reply of Redis and its caller.
type afterReply func()

func (afterReply) DialHook(next redis.DialHook) redis.DialHook { return next }

func (f afterReply) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		defer f()
		return next(ctx, cmd)
	}
}

func (f afterReply) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		defer f()
		return next(ctx, cmds)
	}
}

// An errorReply imitates one of Redis.
type errorReply string

// A manager waits out the first by itself, and soon fails a call for the second.
const (
	loading errorReply = "LOADING Redis is loading the dataset in memory"
	busy    errorReply = "BUSY Redis is busy running a script."
)

func (e errorReply) Error() string { return string(e) }

func (errorReply) RedisError() {}

// A refusal is a hook that answers every command with its error, while it has one. Subscriptions go on.
type refusal struct{ reply atomic.Value }

func (r *refusal) set(reply errorReply) { r.reply.Store(reply) }

func (r *refusal) refuse(cmds ...redis.Cmder) error {
	reply, _ := r.reply.Load().(errorReply)
	if reply == "" {
		return nil
	}
	for _, cmd := range cmds {
		cmd.SetErr(reply)
	}
	return reply
}

func (*refusal) DialHook(next redis.DialHook) redis.DialHook { return next }

func (r *refusal) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if err := r.refuse(cmd); err != nil {
			return err
		}
		return next(ctx, cmd)
	}
}

func (r *refusal) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		if err := r.refuse(cmds...); err != nil {
			return err
		}
		return next(ctx, cmds)
	}
}
