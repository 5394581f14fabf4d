package idempotency_test

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/adaptertest"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestReadmeProgram(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md", `Addr: ":8080", `, "", "ListenAndServe()", "Serve(listener())",
		"r.BasicAuth()", `"ann", "secret", true`, `os.Getenv("PASSWORD_OF_" + user)`, `"secret"`, // test/compat/routers tests the login
		"fmt.Fprintln(w,", `log.Print("works"); time.Sleep(300*time.Millisecond); fmt.Fprintln(w,`)
	t.Run("executes an order once", func(t *testing.T) { adaptertest.RequireOneOrder(t, program, "Idempotency-Key") })
	t.Run("finishes its request at SIGTERM", func(t *testing.T) {
		server := redistest.Start(t)
		run := program.Start(server.Addr, "")
		request, err := http.NewRequest(http.MethodPost, run.URL()+"/orders", nil)
		require.NoError(t, err)
		request.Header.Set("Idempotency-Key", "key")
		answered := make(chan error, 1)
		go func() {
			response, err := http.DefaultClient.Do(request)
			if err == nil {
				response.Body.Close()
			}
			answered <- err
		}()
		redistest.Await("works", 1, run)
		run.Signal(syscall.SIGTERM)
		require.NoError(t, run.Wait())
		require.NoError(t, <-answered)
		require.Len(t, server.Client(nil).Keys(t.Context(), "idempotency:answer:*").Val(), 1)
		require.True(t, strings.HasSuffix(redistest.Output(run), "works\n"), redistest.Output(run))
	})
}
