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
	return &Count{Majority: len(answers)/2 + 1, Answers: answers, Began: time.Now(), TTL: time.Minute, Left: time.Minute}
}

// A token counts once a majority has stored it as the latest.
func TestTokenIsThatOfAMajority(t *testing.T) {
	c := count(voteFor(5), voteFor(7), pending)
	sure, undecided := c.Tally()
	require.Equal(t, 2, sure)
	require.Equal(t, 1, undecided)
	c.Agree()
	require.EqualValues(t, 7, c.Token)
	sure, undecided = c.Tally()
	require.Equal(t, 1, sure, "the first has yet to confirm it")
	require.Equal(t, 2, undecided)
	c.Answers[0].Token = 7
	sure, _ = c.Tally()
	require.Equal(t, 2, sure)
}

// A minority of nodes wins nothing.
func TestWinnerHasAMajority(t *testing.T) {
	_, taken := count(voteAgainst("a", 0), voteAgainst("b", 0), voteFor(1)).Winner()
	require.False(t, taken)
	c := count(voteAgainst("a", time.Second), voteAgainst("b", time.Hour), voteAgainst("a", -1), voteAgainst("a", time.Minute), pending)
	holder, taken := c.Winner()
	require.True(t, taken)
	require.Equal(t, "a", holder)
	require.Equal(t, time.Second, c.LeaseOf("a"), "with it a majority ends")
}

// A vote waits a third of the lease for the nodes that a majority still needs, and as long again for a token.
func TestPatience(t *testing.T) {
	c := count(voteFor(1), pending, pending)
	c.TTL, c.Left = 300*time.Millisecond, 300*time.Millisecond
	require.True(t, c.IsPatient(c.Began.Add(99*time.Millisecond)))
	require.False(t, c.IsPatient(c.Began.Add(100*time.Millisecond)))
	c.Answers[1] = voteAgainst("a", 0)
	require.True(t, c.IsPatient(c.Began.Add(99*time.Millisecond)), "the last node decides")
	c.Answers[1] = voteFor(2)
	c.Agree()
	require.True(t, c.IsPatient(c.Began.Add(199*time.Millisecond)))
	require.False(t, c.IsPatient(c.Began.Add(200*time.Millisecond)))
	c.Left = 30 * time.Millisecond
	require.Equal(t, 10*time.Millisecond, c.Patience())
	require.Less(t, Timeout(time.Hour), time.Second)
	require.Less(t, Timeout(5*time.Millisecond), 5*time.Millisecond)
}

func TestWhyThereIsNoMajority(t *testing.T) {
	refused := errors.New("connection refused")
	reasons := count(voteFor(1), none, none).NoMajority(func(node int) error {
		if node == 2 {
			return refused
		}
		return nil
	})
	require.Len(t, reasons, 3)
	require.ErrorContains(t, reasons[0], "1 of 3 nodes answered within")
	require.ErrorIs(t, reasons[1], errs.ErrNoAnswer)
	require.ErrorIs(t, reasons[2], refused, "the time it took says less")
}

// The key becomes free on a majority before it does on all nodes. A waiter that hears releases waits for them; others
// poll.
func TestWhenToTryAgain(t *testing.T) {
	now := time.Now()
	c := NewContest(3, 0)
	at := c.Learn(count(voteAgainst("a", 200*time.Millisecond), voteAgainst("a", 100*time.Millisecond), voteAgainst("a", time.Hour)), 0, 3, now)
	require.WithinRange(t, at, now.Add(200*time.Millisecond), now.Add(205*time.Millisecond))
	require.False(t, c.Polls)

	c = NewContest(3, 0)
	at = c.Learn(count(voteAgainst("a", time.Hour), voteAgainst("a", time.Hour), pending), 0, 1, now)
	require.True(t, c.Polls)
	require.WithinRange(t, at, now.Add(minPoll/2), now.Add(2*maxPoll))

	c.Again = true
	require.Equal(t, now, c.Learn(count(voteAgainst("a", time.Hour), voteAgainst("a", time.Hour), pending), 0, 3, now), "events have begun to come meanwhile")
}

// The longer split votes take, the further apart they move, within bounds. They move together again after a vote is
// won.
func TestSplitVotesMoveApart(t *testing.T) {
	c := NewContest(3, 0)
	split := count(voteAgainst("a", 0), voteAgainst("b", 0), voteFor(1))
	now := split.Began.Add(20 * time.Millisecond)
	for splits := range 20 {
		at := c.Learn(split, splits, 3, now)
		require.WithinRange(t, at, now, now.Add(maxSplitWindow))
	}
	require.Greater(t, c.Window, 100*time.Millisecond)
	require.LessOrEqual(t, c.Window, maxSplitWindow)
	for range 20 {
		c.Calm()
	}
	require.Equal(t, minWindow, c.Window)
}

// Once a majority has agreed, a node whose fence is below the token has yet to confirm it.
func TestNodeBelowTheTokenIsPending(t *testing.T) {
	c := Count{Majority: 2, Token: 5, Agreed: true, Answers: []Answer{
		{Verdict: protocol.Yes, Token: 4}, {Verdict: protocol.Yes, Token: 5}, {Verdict: protocol.No},
	}}
	require.Equal(t, []bool{true, false, false}, []bool{c.IsPending(0), c.IsPending(1), c.IsPending(2)})
}

// While others want the key, a manager's callers follow each other at once for one turn: four holds, or a moment.
func TestTurnOfAManagerIsBounded(t *testing.T) {
	for hold, want := range map[time.Duration]int{0: 4, 6 * time.Millisecond: 2, time.Second: 1} {
		c, now := NewContest(3, 0), time.Now()
		for range 2 {
			holds := 0
			for holds == 0 || c.HasTurn(now) {
				c.Won(now)
				holds, now = holds+1, now.Add(hold)
			}
			require.Equal(t, want, holds, hold)
			c.GiveWay(now)
		}
	}
}
