package adaptertest

import (
	"strings"
	"testing"
	"time"

	"github.com/redislock/redislock/internal/redistest"
)

// RequireOneRunASecond starts five instances of a program that prints "reporting" in a job that is due every second. It
// fails the test if the job runs more often than that.
func RequireOneRunASecond(t *testing.T, program *redistest.Program, env ...string) {
	t.Helper()
	const job = "reporting"
	server, began := redistest.Start(t), time.Now()
	runs := program.StartFive(server.Addr, "", env...)
	redistest.Await(job, 1, runs...)
	time.Sleep(3 * time.Second)
	redistest.Await(job, 2, runs...)
	output := redistest.Output(runs...)
	if ran, due := strings.Count(output, job), int(time.Since(began).Seconds())+2; ran > due {
		t.Errorf("the job ran %d times, and was due at most %d times:\n%s", ran, due, output)
	}
}
