package pipeline

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

type errorReply string

func (e errorReply) Error() string { return string(e) }
func (errorReply) RedisError()     {}

func TestRedirectionBehindALostReplyMayHaveRun(t *testing.T) {
	const moved, denied = errorReply("MOVED 1 node:6379"), errorReply("NOPERM no")
	var b Batch[*echoRequest]
	for _, err := range []error{moved, io.EOF, moved, denied} {
		cmd := NewCommand("ping")
		cmd.SetErr(err)
		b.Cmds = append(b.Cmds, cmd)
	}
	b.spreadLoss()
	for i, want := range []error{moved, io.EOF, io.EOF, denied} {
		require.Equal(t, want, b.Cmds[i].Err(), i)
	}
}
