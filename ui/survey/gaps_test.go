package survey_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/ui/survey"
)

func TestGaps(t *testing.T) {
	down := errors.New("down")
	node := func(of int) error { return &redislock.ScanError{Servers: of, Quorum: true, Err: down} }
	master := func(of int) error { return &redislock.ScanError{Servers: of, Err: down} }
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for name, c := range map[string]struct {
		failures              []error
		locks                 int
		ended                 bool
		missing, away, outage bool
	}{
		"no error":                 {},
		"the only server":          {failures: []error{master(1)}, missing: true, outage: true},
		"some keys, beside others": {failures: []error{down}, locks: 1, missing: true},
		"a master of three":        {failures: []error{master(3)}, missing: true},
		"two masters of three":     {failures: []error{master(3), master(3)}, missing: true, outage: true},
		"two nodes of five":        {failures: []error{node(5), node(5)}, away: true},
		"two nodes of four":        {failures: []error{node(4), node(4)}, missing: true, outage: true},
		"a node and a key":         {failures: []error{node(3), down}, missing: true, away: true},
		"cut short at a node":      {failures: []error{node(3)}, ended: true, missing: true, outage: true},
		"closed at a node": {
			failures: []error{&redislock.ScanError{Servers: 3, Quorum: true, Err: redislock.ErrClosed}}, missing: true, outage: true,
		},
	} {
		ctx := t.Context()
		if c.ended {
			ctx = ended
		}
		gaps := survey.GapsOf(ctx, c.failures, c.locks)
		require.Equal(t, []bool{c.missing, c.away, c.outage}, []bool{gaps.Err != nil, gaps.Away != nil, gaps.Outage}, name)
	}
}
