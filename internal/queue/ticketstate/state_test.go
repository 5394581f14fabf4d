package ticketstate

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

type event func(*State)

var (
	sent          event = func(s *State) { s.AcquireSent() }
	answered      event = (*State).Answered
	noEffect      event = (*State).NoEffect
	set           event = (*State).MayHaveSet
	inQueue       event = (*State).MayHaveJoined
	refused       event = (*State).Refused
	granted       event = (*State).Granted
	doubted       event = func(s *State) { s.Doubted() }
	claimTwice    event = func(s *State) { s.SentAgain(false) }
	joinTwice     event = func(s *State) { s.SentAgain(true) }
	lateClaim     event = func(s *State) { s.LateReply(false) }
	lateJoin      event = func(s *State) { s.LateReply(true) }
	cleanedUp     event = func(s *State) { s.CleanUp(false) }
	handoverCall  event = (*State).HandoverCallSent
	takenOut      event = (*State).TakenOut
	putBack       event = (*State).PutBack
	lost          event = (*State).Lost
	leftQueue     event = (*State).LeftQueue
	grantedLeaver event = (*State).GrantedAfterLeaving
	lateForLeaver event = (*State).LateReplyAfterLeaving
)

func after(events ...event) *State {
	s := new(State)
	for _, happen := range events {
		happen(s)
	}
	return s
}

func TestCleanUpReleasesOnlyWhatRedisMayStore(t *testing.T) {
	for name, c := range map[string]struct {
		events         []event
		random, chosen Next // by the kind of owner value
	}{
		"nothing was sent":                   {nil, Forget, Forget},
		"an acquire is in flight":            {[]event{sent}, Nothing, Nothing},
		"a handover call is in flight":       {[]event{putBack, handoverCall}, Nothing, Nothing},
		"the release is in flight":           {[]event{sent, answered, cleanedUp}, Nothing, Nothing},
		"an answer does not end the release": {[]event{sent, answered, cleanedUp, answered}, Nothing, Nothing},
		"a try found the key taken":          {[]event{sent, answered, refused, noEffect}, Forget, Forget},
		"no attempt is known to have set it": {[]event{sent, answered}, Release, Forget},
		"an attempt may have set it":         {[]event{sent, set, answered}, Release, Release},
		"it was another's after all":         {[]event{sent, set, answered, refused}, Release, Forget},
		"a grant crossed the refusal":        {[]event{sent, set, doubted, answered, refused}, Release, Release},
		"it stands in the queue":             {[]event{sent, answered, inQueue}, Release, Release},
		"a failure leaves it in the queue":   {[]event{sent, answered, inQueue, sent, answered, noEffect}, Release, Release},
		"it is the holder":                   {[]event{sent, answered, granted}, Release, Release},
		"it has lost the key":                {[]event{sent, answered, granted, lost}, Release, Forget},
		"it had the key without an acquire":  {[]event{granted, (*State).HoldEnded}, Release, Release},
		"a local handover took it out":       {[]event{sent, answered, inQueue, takenOut}, Forget, Forget},
		"and put it back":                    {[]event{sent, answered, inQueue, takenOut, putBack}, Release, Release},
		"a late claim has run":               {[]event{sent, answered, noEffect, lateClaim}, Release, Forget},
		"a late join has run":                {[]event{sent, answered, noEffect, lateJoin, lateClaim}, Release, Release},
		"it has left the queue":              {[]event{putBack, cleanedUp, leftQueue}, Forget, Forget},
		"and was granted the key before":     {[]event{putBack, cleanedUp, leftQueue, grantedLeaver}, Release, Release},
	} {
		require.Equal(t, c.random, after(c.events...).CleanUp(false), name)
		require.Equal(t, c.chosen, after(c.events...).CleanUp(true), name+", with a chosen value")
	}
}

func TestStatePredicatesReflectTheRecordedEvents(t *testing.T) {
	type answers struct{ fresh, quiet, joined bool }
	for name, c := range map[string]struct {
		events []event
		want   answers
	}{
		"nothing was sent":            {nil, answers{fresh: true, quiet: true}},
		"an acquire is in flight":     {[]event{sent}, answers{}},
		"it had no effect":            {[]event{sent, answered, noEffect}, answers{fresh: true, quiet: true}},
		"but a copy may":              {[]event{sent, claimTwice, answered, noEffect}, answers{}},
		"it waits":                    {[]event{sent, answered, inQueue}, answers{quiet: true, joined: true}},
		"it waits, and is in doubt":   {[]event{sent, doubted, answered, inQueue}, answers{joined: true}},
		"a grant takes it out":        {[]event{sent, answered, inQueue, granted}, answers{quiet: true}},
		"unless a request crosses it": {[]event{sent, granted, answered}, answers{quiet: true, joined: true}},
		"or a copy of a join may":     {[]event{sent, joinTwice, claimTwice, answered, granted}, answers{joined: true}},
		"a copy of a claim cannot":    {[]event{sent, claimTwice, answered, granted}, answers{}},
		"a late acquire is to undo":   {[]event{sent, answered, lateForLeaver}, answers{}},
	} {
		s := after(c.events...)
		require.Equal(t, c.want, answers{s.Fresh(), s.Quiet(), s.Joined()}, name)
	}
}

func TestStatesPrintTheirNames(t *testing.T) {
	require.Equal(t, "releasing, held back, forget", fmt.Sprintf("%v, %v, %v", releasing, HeldBack, Forget))
}

func TestOnlyOneAcquireIsInFlight(t *testing.T) {
	for name, ask := range map[string]func(*State) Next{"Doubted": (*State).Doubted, "PlaceLost": (*State).PlaceLost} {
		s := after(sent)
		require.Equal(t, Nothing, ask(s), name)
		s.Answered()
		require.True(t, s.InDoubt(), name)
		require.Equal(t, Confirm, ask(s), name)
		require.Equal(t, name == "PlaceLost", s.Requeued(), name)
		require.Equal(t, name == "PlaceLost", s.InDoubt(), name+": only Doubted settles a doubt")
	}
}

func TestAcquireIsUncertainAfterALostReply(t *testing.T) {
	require.False(t, after().AcquireSent())
	require.True(t, after(sent, answered).AcquireSent())
	require.False(t, after(sent, answered, noEffect).AcquireSent())
}

func TestLateAcquireIsUndoneOnce(t *testing.T) {
	require.Equal(t, Nothing, after(sent, answered, cleanedUp).Forgotten())
	s := after(sent, answered, cleanedUp, lateForLeaver)
	require.Equal(t, Release, s.Forgotten())
	require.Equal(t, Nothing, s.Forgotten())
}
