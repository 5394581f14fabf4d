package main

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"
)

// A kind of scenario is one that has contenders of its own.
type kind string

const (
	ofService   kind = "service"
	ofCrowd     kind = "crowd"
	ofReaders   kind = "reads"
	ofPermits   kind = "permits"
	ofSeveral   kind = "several"
	ofTransfers kind = "transfers"
)

// kindOf returns the kind of a scenario, or the first part of its name if it has none.
func kindOf(scenario string) kind {
	name, _, _ := strings.Cut(first(wayOf(scenario)), "/")
	return kind(name)
}

// moment is how long readers, writers and holders of permits keep a key: as long as
// nobody keeps it, there is nothing to share.
const moment = time.Millisecond

// reading runs ten readers and one writer, each in its own process. A library without a read lock lets the readers in
// one by one.
func reading() scenario {
	s := throughput(string(ofReaders)+"/10+1", use{processes: 11, callers: 11, keys: 1})
	s.takes = func(c contender) bool { return queuers(c) || c.only == ofReaders }
	s.measure = func(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
		d := newDrive(peers, b.scenario.use)
		d.room, d.hold = len(d.claims), moment
		for i := range d.claims {
			c := &d.claims[i]
			if i == 0 {
				c.what, c.takes = "write", d.room
				continue
			}
			c.what = "read"
			if p, ok := peers[i].(sharer); ok {
				c.acquire = func(ctx context.Context) (func() error, error) { return p.Share(ctx, d.names[0]) }
			}
		}
		return b.work(ctx, d, nil)
	}
	return s
}

// atOnce is how many may have a permit at the same time.
const atOnce = 5

// permitted has 16 callers of 4 processes share permits for one key.
func permitted() scenario {
	s := throughput(string(ofPermits)+"/5of16", use{processes: 4, callers: 16, keys: 1})
	s.takes = func(c contender) bool { return c.role == ours || c.only == ofPermits }
	s.measure = func(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
		d := newDrive(peers, b.scenario.use)
		d.room, d.hold = atOnce, moment
		for i := range d.claims {
			p := peers[i%len(peers)].(rationer)
			d.claims[i].acquire = func(ctx context.Context) (func() error, error) { return p.Permit(ctx, d.names[0], atOnce) }
		}
		return b.work(ctx, d, nil)
	}
	return s
}

// gathering runs 60 callers in 3 processes, each of which wants two of six keys: every pair in both orders, twice.
// Callers that take the keys one by one, in the order named, soon deadlock. They are cancelled after a while, and count
// as hung.
func gathering(quick bool) scenario {
	s := throughput(string(ofSeveral)+"/2of6", use{processes: 3, callers: 60, keys: 6})
	s.takes = func(c contender) bool { return c.role == ours || c.name == redsyncPeer.name || c.only == ofSeveral }
	s.deadlock, s.rounds = true, 3
	if quick {
		s.patience = 500 * time.Millisecond
	}
	s.measure = func(ctx context.Context, b *bench, _ contender, peers []peer) (figures, error) {
		d := newDrive(peers, b.scenario.use)
		for i := range d.claims {
			pair := pairOf(i)
			names := []string{d.names[pair[0]], d.names[pair[1]]}
			p := peers[i%len(peers)]
			d.claims[i].keys = pair[:]
			d.claims[i].acquire = func(ctx context.Context) (func() error, error) { return acquire(ctx, p, names) }
		}
		return b.work(ctx, d, nil)
	}
	return s
}

// pairOf returns which two of six keys a caller wants.
func pairOf(caller int) [2]int {
	first, others := caller%6, caller/6%5
	return [2]int{first, (first + 1 + others) % 6}
}

// acquire acquires one or more keys, with one call if the peer has one for that.
func acquire(ctx context.Context, p peer, keys []string) (release func() error, err error) {
	if len(keys) == 1 {
		return p.Acquire(ctx, keys[0])
	}
	if p, ok := p.(gatherer); ok {
		return p.AcquireAll(ctx, keys)
	}
	return oneByOne(ctx, p, keys)
}

// oneByOne acquires keys in the order given.
func oneByOne(ctx context.Context, p peer, keys []string) (func() error, error) {
	var releases []func() error
	releaseAll := func() (err error) {
		for _, release := range slices.Backward(releases) {
			err = errors.Join(err, release())
		}
		return err
	}
	for _, key := range keys {
		release, err := p.Acquire(ctx, key)
		if err != nil {
			return nil, errors.Join(err, releaseAll())
		}
		releases = append(releases, release)
	}
	return releaseAll, nil
}

// sortingKeys returns the contender as it is for callers who know that the order of keys
// matters, and sort them.
func sortingKeys(c contender) contender {
	open := c.open
	c.name, c.role, c.only = c.name+", keys sorted", variant, ofSeveral
	c.open = func(addrs []string, ttl time.Duration, s settings) (peer, error) {
		p, err := open(addrs, ttl, s)
		return sorting{p}, err
	}
	return c
}

type sorting struct{ peer }

func (p sorting) AcquireAll(ctx context.Context, keys []string) (func() error, error) {
	return oneByOne(ctx, p.peer, slices.Sorted(slices.Values(keys)))
}
