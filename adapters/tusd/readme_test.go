package tusdlock_test

import (
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestReadmeProgramTakesOverAStalledUpload(t *testing.T) {
	dir := t.TempDir()
	program := redistest.BuildReadme(t, "README.md", `"/shared/uploads"`, strconv.Quote(dir),
		`":8080"`, `""`, "server.ListenAndServe()", "server.Serve(listener())", "<-ctx.Done()", `<-ctx.Done(); log.Print("stopping")`)
	resumeStalledUpload(t, program, dir, func(*redistest.Run) {})

	stopped := resumeStalledUpload(t, program, dir, func(first *redistest.Run) {
		first.Signal(syscall.SIGTERM)
		redistest.Await("stopping", 1, first)
	})
	require.NoError(t, stopped.Wait())
	require.Contains(t, redistest.Output(stopped), "ChunkWriteComplete", "it has waited for its request")
}

func TestReadmeProgramFailsIfItCutsAnUploadShort(t *testing.T) {
	dir := t.TempDir()
	run := redistest.BuildReadme(t, "README.md", `"/shared/uploads"`, strconv.Quote(dir), `":8080"`, `""`,
		"server.ListenAndServe()", "server.Serve(listener())", "20*time.Second", "time.Millisecond").Start(redistest.Start(t).Addr, dir)
	body, client := io.Pipe()
	defer client.Close()
	upload := request("POST", run.URL()+"/files/", body, "Upload-Length", "10", "Content-Type", "application/offset+octet-stream")
	go http.DefaultClient.Do(upload) // is never answered
	redistest.Await("ChunkWriteStart", 1, run)
	run.Signal(syscall.SIGTERM)
	require.ErrorContains(t, run.Wait(), "exit status 1")
}

// resumeStalledUpload stalls an upload in a first instance, calls meanwhile, and finishes the upload in another.
func resumeStalledUpload(t *testing.T, program *redistest.Program, dir string, meanwhile func(first *redistest.Run)) (first *redistest.Run) {
	server := redistest.Start(t)
	first, second := program.Start(server.Addr, dir), program.Start(server.Addr, dir)
	send := func(r *http.Request, status int) http.Header {
		t.Helper()
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		defer answer.Body.Close()
		require.Equal(t, status, answer.StatusCode)
		return answer.Header
	}
	url := send(request("POST", first.URL()+"/files/", nil, "Upload-Length", "10"), http.StatusCreated).Get("Location")
	body, client := io.Pipe()
	defer client.Close()
	go func() {
		if answer, err := http.DefaultClient.Do(patch(url, "0", body)); err == nil {
			answer.Body.Close()
		}
	}()
	go client.Write([]byte("hello"))
	id := path.Base(url)
	awaitContent(t, dir, id, "hello")
	meanwhile(first)

	url = second.URL() + "/files/" + id
	require.Equal(t, "5", send(request("HEAD", url, nil), http.StatusOK).Get("Upload-Offset"))
	send(patch(url, "5", strings.NewReader("world")), http.StatusNoContent)
	requireContent(t, dir, id, "helloworld")
	return first
}
