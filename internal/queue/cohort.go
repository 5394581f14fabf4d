package queue

import (
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// unite makes a cohort of those who are to be sent next, if there are several who can be one. With
// WithMaxQueue each has to be counted, and goes alone.
func (m *Keeper) unite(ln *line) {
	first := ln.unsent
	if first == nil || first.next() == nil || m.Opts.MaxQueue > 0 || !first.joins(first.next()) {
		return
	}
	c := lock.NewCohort(first.Tenure)
	l := ln.issue(c.Tenure)
	ln.Insert(l.Tenure, first.Tenure)
	ln.unsent = l
	for next := first; next != nil && len(c.Members) < maxCohort && next.isFresh() && first.isLike(next); next = l.next() {
		ln.Remove(next.Tenure)
		c.Add(next.Tenure)
		next.Value = l.Value
	}
}

// joins reports whether two readers who were not yet sent can be of one cohort.
func (l *ticket) joins(other *ticket) bool {
	return l.isFresh() && other.isFresh() && l.isLike(other)
}

// isLike reports whether what is done for the lease of one will do for the other.
func (l *ticket) isLike(other *ticket) bool {
	a, b := l.Options, other.Options
	return l.TTL == other.TTL && a.Renew == b.Renew && a.MaxHold == b.MaxHold
}

func (l *ticket) isFresh() bool {
	return l.Options.Share == protocol.Reader && l.Options.Note == nil && l.Cohort == nil && !l.trace && !l.joined
}

// maxCohort bounds how long the mutex is held while the members are told.
const maxCohort = pipeline.MaxBatch
