package redlock

import (
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/pubsub"
	"github.com/redislock/redislock/internal/server"
)

// A node is one master of the quorum. It has a pipeline and a subscription of its own, so that a slow one holds up no
// other.
type node struct {
	server.Server[*op]
	backend *Backend
	number  int // as logs and errors give it, from 1 on
	events  events
	health  health
	restore restore
}

func (k *Backend) addNode(client redis.UniversalClient) *node {
	s := &node{backend: k, number: len(k.Servers) + 1}
	s.Init(&k.Base, &k.Sending, s, client, client)
	s.events.s = s
	s.events.Init(k.keyspace, pubsub.Options{RTT: s.RTT(), Client: client, First: protocol.GrantChannel}, &s.events)
	k.AddServer(s)
	return s
}

// submit hands a request to its node, which sends it once the mutex is released.
func (k *Backend) submit(o *op) { k.Servers[o.node].Submit(o) }

// Unsubscribe closes the node's subscription.
func (s *node) Unsubscribe() { s.events.Close() }

// Anticipate does nothing: a release must never overtake the vote that it undoes.
func (s *node) Anticipate() {}

// IsDone reports whether every request that matters to Close was answered.
func (s *node) IsDone() bool {
	return !s.Owes() && s.Unanswered(func(o *op) bool { return o.kind != opNodeExtend }) == 0
}

// The exported methods below implement pipeline.User.

func (s *node) IsSettled(o *op) bool                                   { return o.IsAnswered() }
func (s *node) IsInVain(o *op, _ time.Time) bool                       { return o.IsAnswered() }
func (s *node) After(*op, []*pipeline.Batch[*op]) *pipeline.Batch[*op] { return nil }
func (s *node) Stalled()                                               {}

// Pack makes one command for each request.
func (s *node) Pack(b *pipeline.Batch[*op]) {
	b.Cmds = make([]redis.Cmder, 0, len(b.Requests))
	args := make([]any, 0, maxArgs*len(b.Requests))
	for _, o := range b.Requests {
		o.Sending(b.Began)
		args = o.kind.command(o, args[len(args):], s.backend.idArg, &s.Loaded)
		o.Cmd = pipeline.NewCommand(slices.Clip(args)...)
		b.Cmds = append(b.Cmds, o.Cmd)
	}
}

// TakeIn handles the replies to a batch. It returns the requests to send again, and whether the node has failed.
func (s *node) TakeIn(b *pipeline.Batch[*op], now time.Time) (again []*op, failed bool) {
	k, cut, replies := s.backend, b.IsCut(), s.Replies(b, s, now)
	k.Expect(len(b.Requests))
	for _, o := range b.Requests {
		err := o.Classify(o.Cmd.Err(), cut)
		if o.kind == opNodeRelease && o.candidate.IsWorthRetries() {
			o.Persevere(err)
		}
		if o.Failure == protocol.ClientEnded {
			s.EndClient()
			k.ClientClosed(err)
		}
		if !replies.Resends(o, err) {
			o.kind.complete(k, o, s, err, now)
		}
	}
	return replies.Again, replies.Failed
}

// Hedge sends the extensions of a stalled batch again. Other requests are never copied: a node has at most one of
// them under way for a lock. It returns when there may be more to do, or zero.
func (s *node) Hedge(b *pipeline.Batch[*op], now time.Time) (next time.Time) {
	return s.HedgeBatch(b, now, func(o *op) int {
		if o.kind != opNodeExtend || o.candidate.State() != lock.Held {
			return 0
		}
		return server.MaxCopies
	}, func(o *op) {
		s.Submit(&op{kind: o.kind, candidate: o.candidate, vote: o.vote, node: o.node, first: o.first, Attempt: o.Copy()})
	})
}

// The exported methods below implement server.Decisions.

func (s *node) LostScripts()              { s.ForgetClock() }
func (s *node) IsHopeless(err error) bool { return server.IsOfCluster(err) }

func (s *node) AttemptFailed(o *op, b *pipeline.Batch[*op], err error, mayHaveRun bool, now time.Time) server.Next {
	o.Uncertain = o.Uncertain || mayHaveRun
	if b.Swept && o.vote != nil {
		o.vote.swept = true
	}
	if server.MayBeReplaced(err) {
		s.ForgetClock()
	}
	if s.backend.tryAgain(o, err, now) {
		return server.Resend
	}
	return server.GiveUp
}

// tryAgain reports whether a request is sent once more after an attempt that settled nothing.
func (k *Backend) tryAgain(o *op, err error, now time.Time) bool {
	if k.Closed() {
		return o.kind == opNodeRelease && o.ReleasesAgainClosed(&k.Base, o.candidate.IsAwaited())
	}
	return o.kind.tryAgain(k, o, err, now)
}
