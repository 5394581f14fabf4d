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

const ifStuck = `
func ifStuck(then, otherwise time.Duration) time.Duration {
	if os.Getenv("STUCK") != "" {
		return then
	}
	return otherwise
}
`

// order sends a request in the background. The channel gets its response, or nil.
func order(t *testing.T, run *redistest.Run) <-chan *http.Response {
	request, err := http.NewRequest(http.MethodPost, run.URL()+"/orders", nil)
	require.NoError(t, err)
	request.Header.Set("Idempotency-Key", "key")
	answered := make(chan *http.Response, 1)
	go func() {
		response, err := http.DefaultClient.Do(request)
		if err == nil {
			response.Body.Close()
		}
		answered <- response
	}()
	return answered
}

func TestReadmeProgram(t *testing.T) {
	t.Parallel()
	program := redistest.BuildReadme(t, "README.md", `Addr: ":8080", `, "", "ListenAndServe()", "Serve(listener())",
		"r.BasicAuth()", `"ann", "secret", true`, `os.Getenv("PASSWORD_OF_" + user)`, `"secret"`, // test/compat/routers tests the login
		"3 * time.Second", "time.Minute", "10*time.Second", "2*time.Minute", // the machine may be busy
		"20*time.Second", `ifStuck(0, time.Minute)`, "func main()", ifStuck+"func main()",
		"shop:prod:", `shop:" + os.Getenv("STAGE") + ":`,
		"fmt.Fprintln(w,", `log.Print("works"); time.Sleep(ifStuck(time.Hour, 300*time.Millisecond)); fmt.Fprintln(w,`)
	t.Run("executes an order once", func(t *testing.T) { adaptertest.RequireOneOrder(t, program, "Idempotency-Key") })
	t.Run("shares no response with another environment", func(t *testing.T) {
		server := redistest.Start(t)
		for _, stage := range []string{"prod", "staging"} {
			response := <-order(t, program.Start(server.Addr, "", "STAGE="+stage))
			require.NotNil(t, response)
			require.Equal(t, http.StatusOK, response.StatusCode)
			require.Empty(t, response.Header.Get("Idempotent-Replayed"))
		}
	})
	t.Run("fails if it cuts a request short", func(t *testing.T) {
		run := program.Start(redistest.Start(t).Addr, "", "STUCK=1")
		order(t, run)
		redistest.Await("works", 1, run)
		run.Signal(syscall.SIGTERM)
		require.ErrorContains(t, run.Wait(), "exit status 1")
	})
	t.Run("finishes its request at SIGTERM", func(t *testing.T) {
		server := redistest.Start(t)
		run := program.Start(server.Addr, "")
		answered := order(t, run)
		redistest.Await("works", 1, run)
		run.Signal(syscall.SIGTERM)
		require.NoError(t, run.Wait())
		require.NotNil(t, <-answered)
		require.Len(t, server.Client(nil).Keys(t.Context(), "idempotency:answer:*").Val(), 1)
		require.True(t, strings.HasSuffix(redistest.Output(run), "works\n"), redistest.Output(run))
	})
}
