package notify

import (
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/calls"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/ownvalue"
	"github.com/redislock/redislock/internal/protocol"
)

// A message about one lock must not make the manager iterate over all held locks: there may be a message for each lock,
// and all are handled under the mutex. Iterating copies the list of locks, so the test measures allocated memory, which
// does not depend on how busy the machine is.
func TestMessageAboutOneLockDoesNotScanAllLocks(t *testing.T) {
	const held, messages = 10_000, 1000
	for name, about := range map[string]func(l *lock.Lock) *redis.Message{
		"key deleted": func(l *lock.Lock) *redis.Message {
			return &redis.Message{Channel: protocol.KeyspaceChannel(0, l.Key), Payload: "del"}
		},
		"lock broken": func(l *lock.Lock) *redis.Message {
			return &redis.Message{Channel: ownChannel, Payload: protocol.Broken{Value: l.Value, Key: []byte(l.Key)}.String()}
		},
		"deadlock chase": func(l *lock.Lock) *redis.Message {
			link := protocol.Link{Key: []byte(l.Key), Holder: protocol.End{Number: l.Seq, ID: ownvalue.ID(l.Value)}}
			return &redis.Message{Channel: ownChannel, Payload: protocol.DeadlockProbe{Manager: "other", Links: []protocol.Link{link}}.String()}
		},
	} {
		t.Run(name, func(t *testing.T) {
			lis, locks := withHeldLocks(t, held)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			for _, l := range locks[:messages] {
				message := about(l)
				lis.OnMessage(message.Channel, message.Payload)
			}
			runtime.ReadMemStats(&after)
			require.Less(t, (after.TotalAlloc-before.TotalAlloc)/messages, uint64(2*held), "bytes; the list has 8 for each lock")
		})
	}
}

// The key in the message is optional.
func TestBrokenLockIsFoundWithOrWithoutItsKey(t *testing.T) {
	lis, locks := withHeldLocks(t, 3)
	lis.OnMessage(ownChannel, "broken "+locks[0].Value+` {"by": "me"}`)
	lis.OnMessage(ownChannel, protocol.Broken{Value: locks[1].Value, Key: []byte(locks[1].Key)}.String())
	require.ErrorContains(t, locks[0].Err(), "lock broken")
	require.ErrorContains(t, locks[1].Err(), "lock broken")
	require.NoError(t, locks[2].Err())
}

const ownChannel = protocol.NoticeChannel + "manager"

// withHeldLocks returns n held locks, and the listener of a manager that watches their keys and sends nothing.
func withHeldLocks(t *testing.T, n int) (*listener, []*lock.Lock) {
	table := new(lock.Table)
	require.NoError(t, table.Init(nil))
	nt := New(table, grantingBackend{}, []Source{{Calls: calls.NewSender(&table.Base, nil, nil)}})
	nt.Mute()
	table.UseBackend(grantingBackend{}, nt, lock.Traits{Reserved: protocol.Reserved})
	lis := newListener(nt, 0)
	lis.channel = ownChannel
	locks := make([]*lock.Lock, n)
	for i := range locks {
		l := new(lock.Lock)
		table.Start(t.Context(), l, lock.CallLock, "key\xff"+strconv.Itoa(i), time.Hour, nil)
		require.NoError(t, l.Wait().Err)
		locks[i], lis.Watched[protocol.KeyspaceChannel(0, l.Key)] = l, &l.Lease
	}
	return lis, locks
}

// A grantingBackend is a backend without a server, which grants every lock at once. The tests call no embedded method.
type grantingBackend struct {
	lock.Backend
	notifyBackend
}

type notifyBackend = Backend

func (grantingBackend) Validate(time.Duration, *lock.LockOptions) error { return nil }
func (grantingBackend) OnBroken(string, *lock.Lease)                    {}
func (grantingBackend) Lines(func(*lock.Line))                          {}
func (grantingBackend) Load(time.Time) (requests, away int)             { return 0, 0 }
func (grantingBackend) Rest()                                           {}

func (grantingBackend) Admit(l *lock.Lease, secret ownvalue.Secret) error {
	l.Driver, l.Line, l.Value = grantingDriver{lease: l}, &lock.Line{Key: l.Key}, secret.Value("manager", l.Seq)
	return nil
}

// A grantingDriver is the driver of a grantingBackend.
type grantingDriver struct {
	lock.Driver
	lease *lock.Lease
}

func (g grantingDriver) Enter()                { g.lease.Hold(1, g.lease.Began.Add(g.lease.TTL), g.lease.Began) }
func (g grantingDriver) Leave(time.Time)       { g.lease.Line.Remove(g.lease) }
func (grantingDriver) Lost()                   {}
func (grantingDriver) Progress() lock.Progress { return lock.Progress{} }
