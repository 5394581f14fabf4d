package adaptertest

import (
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// RequireOneOrder sends the same order, with a key in the header, to five instances of a program at once. It fails the
// test unless all thank for it, and one prints "works".
func RequireOneOrder(t *testing.T, program *redistest.Program, header string) {
	t.Helper()
	runs := program.StartFive(redistest.Start(t).Addr, "")
	var requests []*http.Request
	for _, r := range runs {
		request, err := http.NewRequest(http.MethodPost, r.URL()+"/orders", nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Header.Set(header, "f1d5a3c8-3c8e-4b8e-9d3f-0a1b2c3d4e5f")
		requests = append(requests, request)
	}
	var all sync.WaitGroup
	for _, request := range requests {
		all.Go(func() {
			response, err := http.DefaultClient.Do(request)
			if err != nil {
				t.Error(err)
				return
			}
			defer response.Body.Close()
			if body, err := io.ReadAll(response.Body); err != nil || !strings.Contains(string(body), "thank you") {
				t.Errorf("%s: %s: %v", response.Status, body, err)
			}
		})
	}
	all.Wait()
	redistest.Await("works", 1, runs...)
	if output := redistest.Output(runs...); strings.Count(output, "works") != 1 {
		t.Errorf("the order was carried out more than once:\n%s", output)
	}
}
