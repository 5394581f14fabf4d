package adaptertest

import (
	"syscall"
	"testing"

	"github.com/redislock/redislock/internal/testsupport/redistest"
)

// RequireWorkOutlastsSIGTERM starts a program, calls begin, and sends SIGTERM once the program has printed "works". It
// fails the test unless the program goes on to print "has worked", and exits with success.
func RequireWorkOutlastsSIGTERM(t *testing.T, program *redistest.Program, begin func(*redistest.Run)) {
	t.Helper()
	run := program.Start(redistest.Start(t).Addr, "")
	if begin != nil {
		begin(run)
	}
	redistest.Await("works", 1, run)
	run.Signal(syscall.SIGTERM)
	if err := run.Wait(); err != nil {
		t.Fatal(err)
	}
	redistest.Await("has worked", 1, run)
}
