package tusdlock_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	tusdlock "github.com/redislock/redislock/adapters/tusd"
	"github.com/redislock/redislock/internal/testsupport/redistest"
)

func TestMain(m *testing.M) { redistest.Main(m, serve) }

// serve is a tusd with its uploads in the folder that the first line names. It answers with its
// address.
func serve(addr string, lines *bufio.Scanner, out io.Writer) error {
	lines.Scan()
	client := redis.NewClient(&redis.Options{Addr: addr})
	locks, err := redislock.NewLockManager(client)
	if err != nil {
		return err
	}
	tusd, err := newHandler(tusdlock.New(locks), lines.Text())
	if err != nil {
		return err
	}
	web := httptest.NewServer(tusd)
	fmt.Fprintln(out, web.URL+"/files/")
	for lines.Scan() { // until the test ends
	}
	return lines.Err()
}

func send(t *testing.T, r *http.Request) *http.Response {
	t.Helper()
	response, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	return response
}

// A client sends half of an upload to one process, stalls there, and goes on with another.
func TestUploadIsTakenOverByAnotherProcessInUnderASecond(t *testing.T) {
	server, dir := redistest.Start(t), t.TempDir()
	var urls []string
	for range 3 {
		instance := server.StartProcess()
		instance.Tell(dir)
		urls = append(urls, instance.Hear())
	}
	var took []time.Duration
	for n := range redistest.Rounds(t, 5) {
		from, to := urls[n%3], urls[(n+1)%3]
		created := send(t, request("POST", from, nil, "Upload-Length", "10"))
		require.Equal(t, http.StatusCreated, created.StatusCode)
		location := created.Header.Get("Location")
		id := location[strings.LastIndex(location, "/")+1:]

		body, client := io.Pipe()
		stalled := make(chan struct{})
		go func() {
			defer close(stalled)
			if response, err := http.DefaultClient.Do(patch(from+id, "0", body)); err == nil {
				_ = response.Body.Close()
			}
		}()
		_, err := client.Write([]byte("hello"))
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			content, _ := os.ReadFile(filepath.Join(dir, id))
			return string(content) == "hello"
		}, time.Minute, time.Millisecond)

		start := time.Now()
		require.Equal(t, "5", send(t, request("HEAD", to+id, nil)).Header.Get("Upload-Offset"))
		require.Equal(t, http.StatusNoContent, send(t, patch(to+id, "5", strings.NewReader("world"))).StatusCode)
		took = append(took, time.Since(start))
		requireContent(t, dir, id, "helloworld")
		require.NoError(t, client.Close())
		<-stalled
	}
	slices.Sort(took)
	median := took[len(took)/2]
	t.Logf("%d uploads were taken over in %v each (median), the slowest in %v", len(took), median, took[len(took)-1])
	require.Less(t, median, time.Second) // the slowest tells of the machine
}
