package browsertest

import (
	"context"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

const (
	trouble     = `document.querySelector("#trouble:not([hidden])")`
	unseenPause = `document.querySelector("#unseen-pause:not([hidden])")`
)

func TestQuorumWithWaitersAndADeadNode(t *testing.T) {
	nodes := []*redistest.Server{redistest.Start(t), redistest.Start(t), redistest.Start(t)}
	s := newSceneOn(t, func(opts ...redislock.Option) (*redislock.LockManager, error) {
		return redislock.NewQuorumManager([]redis.UniversalClient{nodes[0].Client(nil), nodes[1].Client(nil), nodes[2].Client(nil)}, opts...)
	})
	lock := s.hold("billing", "order:42")
	waiting, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	var waiters []*redislock.Lock
	for _, name := range []string{"page", "page", "page", "shipping"} {
		waiters = append(waiters, s.process(name).Lock(waiting, "order:42", time.Hour))
	}
	s.do(chromedp.Navigate(s.url + "?key=order:42"))
	s.shows(figures, "^Locks1Waitingnot known; 3 in this process")
	s.shows(rowOf("order:42"), "billing.*not known$")
	s.shows(chosen, "billing.*Waiters are not known")
	s.shows(plot, "^not known$")
	s.shows(`document.querySelector("#plots")`, "Handovers/snot known")
	s.shows(unseenPause, "restart guard.*not known")
	s.accessible()

	giveUp()
	for _, waiter := range waiters {
		require.Error(t, waiter.Wait().Err)
	}
	nodes[0].Kill()
	s.shows(trouble, "^A minority of the nodes cannot be read.*server 1 of 3")
	s.shows(state, "^live$")
	_ = lock.Unlock() // unconfirmed if the dead node was one of only two that had the key
	s.shows(none, "^No lock is held")
	s.shows(trouble, "^A minority")
	s.shows(chosen, "Nobody holds it.*Waiters are not known")
	s.do(chromedp.EmulateViewport(320, 568))
	s.accessible()

	nodes[1].Freeze()
	s.shows(state, "Redis cannot be read")
	s.shows(trouble, "server 1 of 3.*"+nodes[0].Addr+".*server 2 of 3.*"+nodes[1].Addr)
	nodes[0].Run()
	nodes[1].Thaw()
	s.until("!" + trouble)
	s.noComplaints()
}

func TestClusterWithADeadMaster(t *testing.T) {
	cluster := redistest.StartCluster(t, 3, 0)
	for _, server := range cluster.Servers {
		require.NoError(t, cluster.Node(server).ConfigSet(t.Context(), "cluster-require-full-coverage", "no").Err())
	}
	s := newSceneOn(t, func(opts ...redislock.Option) (*redislock.LockManager, error) {
		return redislock.NewLockManager(cluster.Client(nil), opts...)
	})
	// The slots of these keys are on the first master and the last.
	kept := s.hold("billing", "b")
	s.hold("billing", "a")
	s.queue("a", 2)
	s.do(chromedp.Navigate(s.url))
	s.shows(figures, "^Locks2Waiting2 on 1 lock")
	s.shows(unseenPause, "restart guard.*not known")

	cluster.Servers[2].Kill()
	s.shows(trouble, "^Some locks may be missing.*server 3 of 3")
	s.shows(figures, "^Locks≥ 1Waitingnot known")
	s.shows(state, "^live$")
	s.accessible()

	require.NoError(t, kept.Unlock())
	s.shows(none, "its locks are not known")
	s.shows(figures, "^Locksnot knownWaitingnot known")
	s.shows(trouble, "^Some locks may be missing")
	s.noComplaints()
}

// In a cluster, the page learns of one master's pause from a refused call, and does not know which keys that covers.
func TestBreakDoesNotPromiseAPauseOfAnotherMaster(t *testing.T) {
	s := newScene(t)
	s.hold("billing", "order:42")
	s.queue("order:42", 1)
	pause := &redislock.PauseError{Left: time.Hour}
	s.page.Observe(redislock.Event{Kind: redislock.EventFailed, At: time.Now(), Key: "other", Err: pause})
	s.do(chromedp.Navigate(s.url + "?key=order:42"))
	s.shows(guard, "some or all new locks")
	s.shows(chosen, "1 waiting")
	s.click("#chosen .grave")
	require.Contains(t, s.text(dialog+".innerText"), "The next in the queue gets the lock.")
	require.NotContains(t, s.text(dialog+".innerText"), "pause goes on")
}
