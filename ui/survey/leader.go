package survey

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

const (
	// leaderKnown is how long after its election a leader has certainly said that it is one.
	leaderKnown = 2 * time.Second

	// maxQuestions is how many holders one reading asks about. The next readings ask about the others.
	maxQuestions = 20
)

// leads reports whether the library has marked a holder as a leader, as it does where LockManager.Leader cannot tell.
func leads(p redislock.Party) bool { return p.Note["redislock"] == "leader" }

// markLeaders sets Leader on the locks with waiters that a leader holds. Locks does not tell a leader from another
// holder, so Redis is asked, once for each holder. The questions go together, as a no takes 150 ms.
func markLeaders(ctx context.Context, m *redislock.LockManager, locks []Lock, holders map[holding]sighting) {
	var (
		questions sync.WaitGroup
		answers   = make(map[holding]*sighting)
	)
	for _, l := range locks {
		if l.QueueLen == 0 || l.Mode != redislock.Exclusive || len(l.Holders) == 0 || l.Holders[0].Since.IsZero() {
			continue
		}
		of := holding{l.Key, l.Holders[0].ID}
		if seen := holders[of]; leads(l.Holders[0]) {
			seen.asked, seen.leads = true, true
			holders[of] = seen
		} else if !seen.asked && l.For >= leaderKnown && len(answers) < maxQuestions {
			answers[of] = &seen
			questions.Go(func() {
				leader, err := m.Leader(ctx, strings.TrimPrefix(of.key, m.Prefix()))
				seen.leads = err == nil && leader.ID == of.id
				seen.asked = err == nil || errors.Is(err, redislock.ErrNoLeader) || isDenied(err)
			})
		}
	}
	questions.Wait()
	for of, seen := range answers {
		holders[of] = *seen
	}
	for i := range locks {
		l := &locks[i]
		l.Leader = l.QueueLen > 0 && len(l.Holders) == 1 && holders[holding{l.Key, l.Holders[0].ID}].leads
	}
}

// isDenied reports whether Redis forbids a command in a script, in the words of version 6, 7.0 or a later one.
func isDenied(err error) bool {
	text := err.Error()
	return strings.Contains(text, "NOPERM") || strings.Contains(text, "can't run this command") || strings.Contains(text, "ACL failure")
}
