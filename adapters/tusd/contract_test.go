package tusdlock_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/tus/tusd/v2/pkg/filestore"
	"github.com/tus/tusd/v2/pkg/handler"

	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/internal/testsupport/adaptertest"
)

// The piece is an upload to filestore, and the work is the transfer of its bytes. The rival is the instance to which the
// client has moved. The piece counts as done once for each run of tusd's hook, and the file must be right in every cell.
func TestContract(t *testing.T) {
	adaptertest.RequireContract(t, adaptertest.Adapter{
		Lease:   10 * time.Second,
		Key:     "tusd:*",
		Retried: true,
		Start: func(t *testing.T, _ adaptertest.Cell) adaptertest.Service {
			c := &client{T: t, dir: t.TempDir()}
			t.Cleanup(func() {
				time.Sleep(time.Minute) // for tusd's goroutines, which outlast their requests
				requireContent(t, c.dir, c.id, "helloworld")
			})
			return adaptertest.Service{Instance: c.connect, Lasted: func(int) int { return int(c.hooks.Load()) }}
		},
		Exceptions: []adaptertest.Exception{{
			Rule:   adaptertest.RuleB,
			When:   func(c adaptertest.Cell) bool { return c.Rival && c.Has(adaptertest.ForgottenAtEnd) },
			Reason: "tusd runs its hooks in each request that writes the last byte, so they run twice if that write comes before the loss is known",
		}, {
			Rule: adaptertest.RuleC,
			When: func(c adaptertest.Cell) bool {
				return c.Rival && c.Has(adaptertest.NoFault, adaptertest.AwayDuring) && c.Kind != adaptertest.IgnoresContext
			},
			Reason: "a second request interrupts the first, as with tusd's own lockers, and the upload goes on there",
		}},
	})
}

// A client sends one upload.
type client struct {
	*testing.T
	dir, url, id string
	hooks        atomic.Int32
	atRival      atomic.Bool
	moved        atomic.Bool // to the rival, which interrupts a request that the client has left
	gaveUp       atomic.Bool
}

// accepts reports whether an answer is a success. Like tus-js-client, the client gives up after a 4xx but 409 and 423.
func (c *client) accepts(answer *httptest.ResponseRecorder) bool {
	if answer.Code/100 == 4 && answer.Code != http.StatusConflict && answer.Code != http.StatusLocked {
		c.gaveUp.Store(true)
		c.Errorf("the client gives up after %d %s", answer.Code, answer.Body)
	}
	return answer.Code/100 == 2
}

func (c *client) connect(in adaptertest.Instance) (deliver func() bool) {
	composer := handler.NewStoreComposer()
	filestore.New(c.dir).UseIn(composer)
	tusdlock.New(in.Locks).UseIn(composer)
	h, err := serveWith(composer, func(config *handler.Config) {
		config.PreFinishResponseCallback = func(handler.HookEvent) (handler.HTTPResponse, error) {
			c.hooks.Add(1)
			return handler.HTTPResponse{}, nil
		}
	})
	require.NoError(c, err)
	tusd := instance{h}
	if !in.IsRival {
		c.url, c.id = tusd.create(c.T)
	}
	return func() (done bool) {
		if in.IsRival {
			c.moved.Store(true)
			c.atRival.Store(true)
			defer func() { c.atRival.Store(!done) }()
		} else if c.atRival.Load() {
			return false
		}
		if c.gaveUp.Load() {
			return false
		}
		head := tusd.serve(request("HEAD", c.url, nil))
		if !c.accepts(head) {
			return false
		}
		if offset := head.Header().Get("Upload-Offset"); offset != "0" {
			return offset == "10"
		}
		ctx, cancel := context.WithCancel(c.Context())
		defer cancel()
		conn := &connection{ResponseRecorder: httptest.NewRecorder(), work: in.Work}
		conn.readable, conn.interrupt = context.WithCancel(ctx)
		tusd.ServeHTTP(conn, patch(c.url, "0", conn).WithContext(ctx))
		if !in.IsRival && c.moved.Load() && conn.Code == http.StatusBadRequest {
			return false
		}
		return c.accepts(conn.ResponseRecorder) && conn.Header().Get("Upload-Offset") == "10"
	}
}

// A connection is an imitation whose bytes arrive at the end of the work. tusd interrupts it with a deadline in the past.
type connection struct {
	*httptest.ResponseRecorder
	work      func(context.Context) error
	readable  context.Context
	interrupt func()
}

func (c *connection) SetReadDeadline(t time.Time) error {
	if !t.After(time.Now()) {
		c.interrupt()
	}
	return nil
}

func (c *connection) Read(p []byte) (int, error) {
	if err := c.work(c.readable); err != nil {
		return 0, err
	}
	if c.readable.Err() != nil {
		return 0, io.EOF
	}
	return copy(p, "helloworld"), io.EOF
}
