package survey

import (
	"context"
	"errors"

	"github.com/redislock/redislock"
)

// Gaps says what the errors of one scan with LockManager.Locks mean for its list.
type Gaps struct {
	// Err says which servers or keys could not be read, if locks may be missing for that. The list still covers the others.
	Err error

	// Away says which nodes of a quorum could not be scanned, if they are a minority. No lock is missing for that.
	Away error

	// Outage reports that the list says nothing: it is empty, and a minority of failed servers does not explain Err.
	Outage bool
}

// GapsOf judges the errors of a scan that was made with ctx, and has found that many locks.
func GapsOf(ctx context.Context, failures []error, locks int) Gaps {
	var ofServers, others []error
	var last redislock.ScanError
	for _, err := range failures {
		if scan, ok := errors.AsType[*redislock.ScanError](err); ok {
			ofServers, last = append(ofServers, err), *scan
		} else {
			others = append(others, err)
		}
	}
	// A scan that is cut short has an error for one server only, although it never came to the next ones.
	cutShort := ctx.Err() != nil || errors.Is(errors.Join(failures...), redislock.ErrClosed)
	minority := 2*len(ofServers) < last.Servers && !cutShort
	if minority && last.Quorum {
		return Gaps{Err: errors.Join(others...), Away: errors.Join(ofServers...)}
	}
	return Gaps{Err: errors.Join(failures...), Outage: len(failures) > 0 && locks == 0 && !minority}
}
