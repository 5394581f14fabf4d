package queue

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/keyspace"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/server"
)

// This file has the start and the end of a backend, and what the table asks of it as a whole.

var _ lock.Changer = (*Backend)(nil)

// New returns the backend of a table. The client may be for a single server, a Sentinel or a cluster. It is called
// without the mutex.
func New(table *lock.Table, client redis.UniversalClient) (*Backend, error) {
	if server.IsNil(client) {
		return nil, errs.Invalid("client is nil")
	}
	if err := server.CheckOneDatabase("client", client); err != nil {
		return nil, err
	}
	if server.IsRing(client) {
		return nil, errs.Invalid("client is a %T, a Ring: it loses track of its keys as servers come and go; use a cluster or a quorum", client)
	}
	k := &Backend{
		Base: &table.Base, table: table, opts: &table.Opts, client: client, idArg: table.ID, topology: new(oneServer),
		slots: make(map[uint16]*slot), tickets: make(map[uint64]*ticket), named: make(lock.Names), localHandovers: make(map[*lock.Group]bool),
		leftovers: make(map[string]*leftovers), amidLeftovers: make(map[*ticket]bool),
		keyspace: keyspace.Settings{
			Base: &table.Base, Passive: table.Opts.Keyspace == lock.KeyspacePassive,
			Unheard: "keys freed by other programs are noticed when their time to live ends",
		},
	}
	k.sentinelPoll.needed = mayFollowSentinel(client)
	k.hasUser = server.HasUser(client)
	k.fleet.sentinel, k.fleet.twoFences = server.OfSentinel(client)
	k.sentinel.Init(&table.Base, client)
	if err := k.checkReplicas(); err != nil {
		return nil, err
	}
	if k.opts.Guard > 0 {
		return nil, errs.Invalid("restart guard: only for a quorum")
	}
	k.InitServerSet(&table.Base, pipeline.Limits{Batch: pipeline.MaxBatch, Blocking: k.opts.Replicas > 0}, 0, table.FailAll)
	if err := k.findServers(); err != nil {
		return nil, err
	}
	s := k.Servers[0]
	k.notifier = notify.New(table, k, []notify.Source{
		{Client: client, RTT: s.RTT(), AllEvents: !k.topology.sharded()},
	})
	table.UseBackend(k, k.notifier, lock.Traits{Reserved: protocol.Reserved})
	return k, nil
}

// findServers chooses the topology and makes the first shard. It is called without the mutex.
func (k *Backend) findServers() error {
	if c, ok := k.client.(server.Cluster); ok {
		k.topology = &clusterTopology{cluster: c, byNode: make(map[*redis.Client]*shard)}
		k.newShard(c, nil)
		if k.opts.Keyspace == lock.KeyspaceRequired {
			return k.keyspace.RequireOfAll(k.Masters)
		}
		return nil
	}
	k.newShard(k.client, k.client)
	if k.opts.Keyspace == lock.KeyspaceRequired {
		return k.keyspace.Require(context.Background(), k.client)
	}
	return nil
}

// Notifier returns the notifier that the backend has given its table. It does not need the mutex.
func (k *Backend) Notifier() *notify.Notifier { return k.notifier }

// Masters returns the clients of all servers that take writes. It is called without the mutex.
func (k *Backend) Masters(ctx context.Context) ([]redis.UniversalClient, error) {
	return k.topology.servers(ctx, k)
}

// Admit gives a new lease its ticket.
func (k *Backend) Admit(t *lock.Lease, secret ownvalue.Secret) error {
	sl := k.slotOf(t.Key)
	ln := sl.lines[t.Key]
	if ln != nil && t.FindsFull(&ln.Line, ln.claiming) {
		return errs.ErrQueueFull
	}
	namesake := k.named.Namesake(t)
	if namesake != nil && namesake.State() != lock.Held && !k.isLeftover(namesake) {
		return t.RefuseNamesake()
	}
	ln = k.lineIn(sl, t.Key)
	switch {
	case namesake != nil: // see takeName
	case t.HasChosenValue():
		k.named.Add(t)
	default:
		secret.Lingers = t.Options.Linger > 0 && ln.seemsFree(t.Began)
		t.NewValue(secret)
	}
	ln.issue(t)
	return nil
}

// Lines calls f for every line.
func (k *Backend) Lines(f func(*lock.Line)) { k.allLines(func(ln *line) { f(&ln.Line) }) }

// Load returns how many requests are kept. No server is dispensable.
func (k *Backend) Load(time.Time) (requests, away int) { return k.Requests(), 0 }

// TurnAway releases the keys that linger, and fails the callers that wait in a local handover.
func (k *Backend) TurnAway() {
	for _, s := range k.lingers.keys {
		k.releaseLingering(s)
	}
	for c := range k.localHandovers {
		for _, t := range c.Lease.Members() {
			if t.State() == lock.Waiting {
				t.Abandon(errs.ErrClosed)
			}
		}
	}
}

// Stop ends all timers, and leaves further sending to Join.
func (k *Backend) Stop() {
	k.StopSending()
	for key := range k.leftovers {
		k.endLeftovers(key)
	}
	k.forgetUnawaited()
	k.minHolds.stop()
	k.allLines((*line).stopTimer)
}

// Unsubscribe closes the shard's subscription. It is called without the mutex.
func (s *shard) Unsubscribe() { s.events.Close() }

// IsDone reports whether every request that matters to Close was answered.
func (s *shard) IsDone() bool {
	return !s.Owes() && s.Unanswered(func(o *op) bool { return !o.extends() && o.kind != opProbe }) == 0
}

// Anticipate releases the keys that unanswered acquires may take, because this process may end before the answers come.
// If they do come, the keys that were taken are released once more.
func (s *shard) Anticipate() {
	k := s.backend
	for _, b := range s.UnderWay() {
		for _, o := range b.Requests {
			if t := o.ticket; o.acquires() && t.State() == lock.Leaving && t.status.Acquiring() && !t.HasChosenValue() {
				x := k.orphan(t.orphanAs(t.alias()))
				if o.joins() || t.status.Joined() {
					x.status.MayHaveJoined()
				}
				k.discard(x)
			}
		}
	}
}

// checkReplicas refuses a replica timeout so long that the client would not wait for the answer. It is called without
// the mutex.
func (k *Backend) checkReplicas() error {
	var read time.Duration
	switch c := k.client.(type) {
	case interface{ Options() *redis.Options }:
		read = c.Options().ReadTimeout
	case interface{ Options() *redis.ClusterOptions }:
		read = c.Options().ReadTimeout
	}
	if k.opts.Replicas > 0 && read > 0 && k.opts.ReplicaTimeout >= read {
		return errs.Invalid("replicas: timeout %v is not below the client's ReadTimeout %v", k.opts.ReplicaTimeout, read)
	}
	return nil
}

// forgetUnawaited forgets the tickets whose grants Close does not wait for.
func (k *Backend) forgetUnawaited() {
	for _, t := range k.tickets {
		if t.Detached {
			k.unindex(t)
		}
		if t.State() == lock.Leaving && t.HasChosenValue() && t.status.Idle() {
			k.forget(t)
		}
	}
}

// Check refuses what a polling manager cannot serve. It is called without the mutex.
func (k *Backend) Check(_ time.Duration, o *lock.LockOptions) error {
	if k.polls() && o.Share != nil {
		return errPollsAlone
	}
	return nil
}

var errPollsAlone = errs.Invalid("WithPolling: readers and permits need a line, so that no writer starves")
