package queue

import (
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/pipeline"
	"github.com/redislock/redislock/internal/protocol"
)

// A claim takes a key by SET NX, and draws its token by an INCRBY later in the same pipeline. This file decides where
// that is known to be safe. Everywhere else try.lua does both.

// takesClaims reports whether the batch may claim keys by plain commands.
func (s *shard) takesClaims(b *batch) bool {
	return s.proven && s.identity.inOrder && s.couldTakeClaims(b)
}

// couldTakeClaims reports whether SET and INCRBY would go to one server, and the key has only that fence. A client that
// follows redirections, or a proxy, may run them on different servers.
func (s *shard) couldTakeClaims(b *batch) bool {
	return s.Node != nil && !b.Follow && !s.proxied && !s.backend.isBeforeShards() && !s.backend.fleet.twoFences
}

// An identity is what a server has said about itself. It is guarded by the manager's mutex.
type identity struct {
	known     bool
	inOrder   bool      // it runs the commands of a pipeline one after another
	infoless  bool      // the user may not run INFO, so HELLO is asked
	notBefore time.Time // of the next question
}

// askIdentityAgain is the pause after a question without an answer. A proxy may hang up on it.
const askIdentityAgain = 10 * time.Second

// askIdentity adds the question what the server is to a batch that has a script in place of a claim.
func (s *shard) askIdentity(b *batch) {
	id := &s.identity
	if id.known || b.Began.Before(id.notBefore) || !s.couldTakeClaims(b) {
		return
	}
	id.notBefore = b.Began.Add(askIdentityAgain)
	if id.infoless {
		b.identity = b.add(append(b.args, "hello"))
	} else {
		b.identity = b.add(append(b.args, "info", "server"))
	}
}

// hear takes in the answer to askIdentity.
func (id *identity) hear(cmd pipeline.Command) {
	err := cmd.Err()
	switch failure := protocol.Classify(err); {
	case !id.infoless && protocol.IsForbidden(err, ""):
		*id = identity{infoless: true}
	case failure == protocol.Success:
		// Dragonfly spreads a pipeline over its threads. A proxy that answers INFO by itself names no version of Redis.
		text := fmt.Sprint(cmd.Val())
		id.known, id.inOrder = true, !strings.Contains(text, "dragonfly_version") && (id.infoless || strings.Contains(text, "redis_version:"))
	case failure == protocol.Final:
		id.known, id.inOrder = true, err.Error() == "section (server) is not supported" // miniredis
	case failure != protocol.Unanswered:
		id.notBefore = time.Time{}
	}
}
