package leader

import (
	"context"
	"iter"
	"time"

	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
)

// Leader mirrors redislock.Leader, which documents the fields.
type Leader struct {
	inspect.Party
	Value string
}

// Leaders yields who leads now, and then each change: the zero Leader where nobody leads.
func (o *Office) Leaders(ctx context.Context, key string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		var (
			news   <-chan struct{}
			shown  Leader // the last leader yielded
			told   bool   // one was shown
			term   int64  // the latest that was seen
			silent string // the id of a new leader that has not identified itself yet
			pause  time.Duration
		)
		for {
			now, err := o.Leader(ctx, lock.CallLeaders, key)
			if err != nil && (isFinal(err) || ctx.Err() != nil) {
				yield(Leader{}, lock.NewError(lock.CallLeaders, o.Opts.Prefix+key, err))
				return
			}
			if news == nil { // the arguments have proved valid
				var stop func()
				news, stop = o.record.hearOfLeaders(o.Opts.Prefix + key)
				defer stop()
			}
			wait := pipeline.MaxPause
			switch {
			case err != nil:
				o.Log.Warn("redislock: cannot ask who leads, tries again", "key", o.Opts.Prefix+key, "cause", err)
				pause = pipeline.NextPause(pause)
				wait = pause
			case now.Token != 0 && now.Token < term:
				// A replica that had not heard of the later term has become the master.
			case now.ID != "" && now.Token == 0 && now.ID != shown.ID && now.ID != silent:
				silent, wait = now.ID, pipeline.MinPause
			default:
				if !told || now.ID != shown.ID || now.Token > shown.Token {
					if !yield(now, nil) {
						return
					}
					shown, told, term = now, true, max(term, now.Token)
				}
				pause = 0
				if now.Left > 0 {
					wait = min(now.Left+time.Millisecond, pipeline.MaxPause)
				}
			}
			select {
			case <-news:
			case <-time.After(wait):
			case <-ctx.Done():
			case <-o.Serving.Done():
			}
		}
	}
}

// Leader returns who leads. The zero Leader is nobody.
func (o *Office) Leader(ctx context.Context, verb, key string) (Leader, error) {
	return o.record.read(ctx, verb, key)
}
