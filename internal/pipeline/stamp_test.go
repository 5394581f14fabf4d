package pipeline

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

func TestWriteTimeIsRecordedOnEncodingButNotOnLogging(t *testing.T) {
	client := redis.NewClient(&redis.Options{Addr: miniredis.RunT(t).Addr()})
	defer client.Close()
	for arg, text := range map[any]string{"": "", "text": "text", -1: "-1", int64(1) << 62: "4611686018427387904"} {
		cmd := NewCommand("echo", arg)
		b := Batch[*echoRequest]{Began: time.Now(), Cmds: []redis.Cmder{cmd}}
		(&Server[*echoRequest]{client: client}).setStamps(&b)
		s := b.stampOf(0)

		require.Equal(t, "echo "+text, cmd.String())
		logged, err := json.Marshal(cmd.Args())
		require.NoError(t, err)
		require.JSONEq(t, fmt.Sprintf(`["echo", %q]`, text), string(logged))
		require.Zero(t, s.WrittenAfter(), "it was only read")

		require.NoError(t, client.Process(t.Context(), cmd))
		require.Equal(t, text, cmd.Val())
		require.Positive(t, s.WrittenAfter())
	}
}
