package check

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/test/chaos/history"
)

func TestAvailabilityChecksFlagUnexcusedFailures(t *testing.T) {
	const s = int64(time.Second)
	try := func(op string, at int64, answer history.Event) []history.Event {
		answer.Op, answer.At = op, at+s/10
		return []history.Event{{At: at, Kind: history.Call, Op: op, Key: "key", Method: "try"}, answer}
	}
	refused, failed := history.Event{Kind: history.Failed, Is: "notacquired taken"}, history.Event{Kind: history.Failed}
	winner := append(try("winner", 20*s, history.Event{Kind: history.Granted}), history.Event{At: 21 * s, Kind: history.Unlocked, Op: "winner"})
	lost := []history.Event{
		{At: s, Kind: history.Call, Op: "keeper", Key: "key", Renew: true, TTL: 10 * s},
		{At: 2 * s, Kind: history.Granted, Op: "keeper"},
		{At: 20 * s, Kind: history.Done, Op: "keeper", Is: "lost"},
	}
	during := func(kind history.Kind, from, to int64) []history.Event {
		return []history.Event{{At: to, Kind: kind, Took: to - from}}
	}
	for name, c := range map[string]struct {
		events []history.Event
		want   []string
	}{
		"one wins":                 {slices.Concat(winner, try("a", 20*s, refused)), nil},
		"all fail":                 {try("a", 20*s, failed), []string{"one try wins"}},
		"all are refused":          {try("a", 20*s, refused), []string{"one try wins", "taken has a holder"}},
		"refused after a release":  {slices.Concat(winner, try("a", 22*s, refused)), []string{"taken has a holder"}},
		"soon after an outage":     {slices.Concat(try("a", 20*s, failed), during(history.Outage, 10*s, 13*s)), nil},
		"long after an outage":     {slices.Concat(try("a", 20*s, failed), during(history.Outage, 10*s, 11*s)), []string{"one try wins"}},
		"kept":                     {lost[:2], nil},
		"lost in a short outage":   {slices.Concat(lost, during(history.Outage, 12*s, 16*s)), []string{"renewed locks are kept"}},
		"lost in a long outage":    {slices.Concat(lost, during(history.Outage, 12*s, 18*s)), nil},
		"lost after a brief stall": {slices.Concat(lost, during(history.Stall, 12*s, 12*s+s/2)), []string{"renewed locks are kept"}},
		"lost after a long stall":  {slices.Concat(lost, during(history.Stall, 12*s, 14*s)), nil},
	} {
		var found []string
		for _, v := range Availability(Input{Events: c.events}).Violations {
			found = append(found, v.Checker)
		}
		require.Equal(t, c.want, found, name)
	}
}
