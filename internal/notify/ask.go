package notify

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/inspect"
	"github.com/redislock/redislock/internal/protocol"
)

// InspectTimeout is how long Inspect waits for an answer.
const InspectTimeout = 5 * time.Second

// A serverAnswer is the answer of one Source.
type serverAnswer struct {
	reply any
	err   error // errs.ErrNoAnswer: no answer yet
}

// callServers sends a call to all servers. It returns their answers as soon as enough returns true for an answer, or all
// have arrived. It retries while a slot moves, and sends nothing more after returning an error. Both callServers and
// enough are called without the mutex.
func (nt *Notifier) callServers(ctx context.Context, request func() *inspect.Call, enough func(a serverAnswer, majority int) bool) (_ []serverAnswer, err error) {
	if ctx.Err() != nil {
		return nil, errs.FromContext(ctx, nil)
	}
	sending, stop := context.WithCancel(context.Background())
	timer := time.AfterFunc(InspectTimeout, stop)
	defer func() {
		if err != nil || len(nt.sources) == 1 { // after a success, a quorum's slower nodes must still get the call
			timer.Stop()
			stop()
		}
	}()
	type indexedAnswer struct {
		i int
		serverAnswer
	}
	nt.Mu.Lock()
	runners := nt.Inspector.Runners()
	results := make(chan indexedAnswer, len(runners)) // buffered for answers that arrive after the return
	for i, r := range runners {
		c := request()
		c.Ctx = sending
		c.Done = func(reply any, err error) { results <- indexedAnswer{i, serverAnswer{reply, err}} }
		r.Send(c)
	}
	nt.Exit()
	answers := slices.Repeat([]serverAnswer{{err: errs.ErrNoAnswer}}, len(runners))
	for range runners {
		select {
		case a := <-results:
			answers[a.i] = a.serverAnswer
			if sending.Err() != nil {
				return nil, errs.NoAnswerWithin(InspectTimeout)
			}
			if errors.Is(a.err, errs.ErrClosed) {
				return nil, errs.ErrClosed
			}
			if enough(a.serverAnswer, len(runners)/2+1) {
				return answers, nil
			}
		case <-ctx.Done():
			return nil, errs.FromContext(ctx, nil)
		case <-nt.Quit.Done():
			return nil, errs.ErrClosed
		case <-sending.Done():
			return nil, errs.NoAnswerWithin(InspectTimeout)
		}
	}
	return answers, nil
}

// noMajorityError returns an error that explains why the outcome of a request is unknown.
func noMajorityError(answers []serverAnswer) error {
	var reasons []error
	for i, a := range answers {
		if protocol.Classify(a.err) > protocol.Empty {
			if len(answers) == 1 {
				return a.err
			}
			reasons = append(reasons, fmt.Errorf("node %d of %d: %w", i+1, len(answers), a.err))
		}
	}
	return errs.Causes(append([]error{errors.New("no majority of the nodes agrees")}, reasons...)...)
}
