package quorum

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/protocol"
)

var (
	pending = Answer{}
	none    = Answer{Verdict: protocol.None, Err: errs.ErrNoAnswer}
)

func voteFor(token int64) Answer { return Answer{Verdict: protocol.Yes, Token: token} }

func voteAgainst(holder string, remaining time.Duration) Answer {
	return Answer{Verdict: protocol.No, Holder: holder, Remaining: remaining}
}

func count(answers ...Answer) *Count {
	return &Count{Majority: len(answers)/2 + 1, Answers: answers, Began: time.Now(), TTL: time.Minute, LeaseLeft: time.Minute}
}

// A token counts once a majority has stored it as the latest.
func TestTokenNeedsConfirmationByAMajority(t *testing.T) {
	c := count(voteFor(5), voteFor(7), pending)
	agreed, undecided := c.Tally()
	require.Equal(t, 2, agreed)
	require.Equal(t, 1, undecided)
	c.Agree()
	require.EqualValues(t, 7, c.Token)
	agreed, undecided = c.Tally()
	require.Equal(t, 1, agreed, "the first node has yet to confirm the token")
	require.Equal(t, 2, undecided)
	c.Answers[0].Token = 7
	agreed, _ = c.Tally()
	require.Equal(t, 2, agreed)
}

// A value on a minority of nodes is not the winner.
func TestWinnerHasAMajority(t *testing.T) {
	_, taken := count(voteAgainst("a", 0), voteAgainst("b", 0), voteFor(1)).Winner()
	require.False(t, taken)
	c := count(voteAgainst("a", time.Second), voteAgainst("b", time.Hour), voteAgainst("a", -1), voteAgainst("a", time.Minute), pending)
	holder, taken := c.Winner()
	require.True(t, taken)
	require.Equal(t, "a", holder)
	require.Equal(t, time.Second, c.LeaseOf("a"), "the majority ends with the shortest of its leases")
}

// A vote waits a third of the lease for the nodes that a majority still needs, and as long again for a token.
func TestVoteWaitsAThirdOfTheLeasePerPhase(t *testing.T) {
	c := count(voteFor(1), pending, pending)
	c.TTL, c.LeaseLeft = 300*time.Millisecond, 300*time.Millisecond
	require.True(t, c.KeepsWaiting(c.Began.Add(99*time.Millisecond)))
	require.False(t, c.KeepsWaiting(c.Began.Add(100*time.Millisecond)))
	c.Answers[1] = voteAgainst("a", 0)
	require.True(t, c.KeepsWaiting(c.Began.Add(99*time.Millisecond)), "the last node decides")
	c.Answers[1] = voteFor(2)
	c.Agree()
	require.True(t, c.KeepsWaiting(c.Began.Add(199*time.Millisecond)))
	require.False(t, c.KeepsWaiting(c.Began.Add(200*time.Millisecond)))
	c.LeaseLeft = 30 * time.Millisecond
	require.Equal(t, 10*time.Millisecond, c.WaitLimit())
	require.Less(t, Timeout(time.Hour), time.Second)
	require.Less(t, Timeout(5*time.Millisecond), 5*time.Millisecond)
}

func TestNoMajorityErrorListsEachNodesFailure(t *testing.T) {
	refused := errors.New("connection refused")
	reasons := count(voteFor(1), none, none).NoMajorityErrors(func(node int) error {
		if node == 2 {
			return refused
		}
		return nil
	})
	require.Len(t, reasons, 3)
	require.ErrorContains(t, reasons[0], "1 of 3 nodes answered within")
	require.ErrorIs(t, reasons[1], errs.ErrNoAnswer)
	require.ErrorIs(t, reasons[2], refused, "a dial error replaces the timeout")
}

// A subscribed waiter votes again when the key expires on a majority of nodes. A waiter without a subscription polls.
func TestWaiterRetriesAtExpiryIfSubscribedAndPollsOtherwise(t *testing.T) {
	now := time.Now()
	c := NewContest(3, 0)
	at := c.PlanRetry(count(voteAgainst("a", 200*time.Millisecond), voteAgainst("a", 100*time.Millisecond), voteAgainst("a", time.Hour)), 0, Reach{Events: 3, Any: 3}, now)
	require.WithinRange(t, at, now.Add(200*time.Millisecond), now.Add(205*time.Millisecond))
	require.False(t, c.Polling)

	c = NewContest(3, 0)
	at = c.PlanRetry(count(voteAgainst("a", time.Hour), voteAgainst("a", time.Hour), pending), 0, Reach{Events: 1, Any: 1}, now)
	require.True(t, c.Polling)
	require.WithinRange(t, at, now.Add(minPollInterval/2), now.Add(2*maxPollInterval))

	c.revote = true
	at = c.PlanRetry(count(voteAgainst("a", time.Hour), voteAgainst("a", time.Hour), pending), 0, Reach{Events: 3, Any: 3}, now)
	require.Equal(t, now, at, "a subscription was confirmed during the vote")
}

// A coarse clock gives a vote, and the news of a release that overtakes its refusals, the same time.
func TestReleaseInTheTickOfAVoteIsNotMissed(t *testing.T) {
	c, v := NewContest(3, 0), count(voteAgainst("a", time.Hour), voteAgainst("a", time.Hour), pending)
	c.RecordFreed(0, v.Began)
	c.RecordFreed(1, v.Began)
	require.WithinRange(t, c.PlanRetry(v, 0, Reach{Events: 3, Any: 3}, v.Began), v.Began, v.Began.Add(minBackoffWindow))
}

// The random delays grow with the duration of split votes, up to a limit, and shrink after votes that have a winner.
func TestSplitVotesWidenTheRandomDelay(t *testing.T) {
	c := NewContest(3, 0)
	split := count(voteAgainst("a", 0), voteAgainst("b", 0), voteFor(1))
	now := split.Began.Add(20 * time.Millisecond)
	for splits := range 20 {
		at := c.PlanRetry(split, splits, Reach{Events: 3, Any: 3}, now)
		require.WithinRange(t, at, now, now.Add(maxSplitBackoff))
	}
	require.Greater(t, c.BackoffWindow, 100*time.Millisecond)
	require.LessOrEqual(t, c.BackoffWindow, maxSplitBackoff)
	for range 20 {
		c.ShrinkBackoff()
	}
	require.Equal(t, minBackoffWindow, c.BackoffWindow)
}

// Once a majority has agreed, a node whose fence is below the token has yet to confirm it.
func TestNodeBelowTheTokenIsPending(t *testing.T) {
	c := Count{Majority: 2, Token: 5, Agreed: true, Answers: []Answer{
		{Verdict: protocol.Yes, Token: 4}, {Verdict: protocol.Yes, Token: 5}, {Verdict: protocol.No},
	}}
	require.Equal(t, []bool{true, false, false}, []bool{c.IsPending(0), c.IsPending(1), c.IsPending(2)})
}

// While other managers want the key, a manager's callers follow each other without delay for one turn: four holds or 10
// ms.
func TestTurnOfAManagerIsBounded(t *testing.T) {
	for hold, want := range map[time.Duration]int{0: 4, 6 * time.Millisecond: 2, time.Second: 1} {
		c, now := NewContest(3, 0), time.Now()
		for range 2 {
			holds := 0
			for holds == 0 || c.HasTurn(now) {
				c.RecordWin(now)
				holds, now = holds+1, now.Add(hold)
			}
			require.Equal(t, want, holds, hold)
			c.EndTurn(now)
		}
	}
}
