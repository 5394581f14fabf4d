//go:build unix

package cli

import (
	"bytes"
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, func() { Main("") }) }

// here runs redislock in this process, with only these variables, and returns its exit code and all that it printed.
func here(env map[string]string, args ...string) (int, string) {
	var out, errOut bytes.Buffer
	code := newApp(clitest.Lookup(env), &out, &errOut).execute(args).Code
	return code, out.String() + errOut.String()
}
