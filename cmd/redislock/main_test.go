//go:build unix

package main

import (
	"bytes"
	"testing"
)

func TestMain(m *testing.M) { testMain(m, main) }

// here runs redislock in this process, with only these variables, and returns its exit code and all that it printed.
func here(env map[string]string, args ...string) (int, string) {
	var out, errOut bytes.Buffer
	code := newApp(lookup(env), &out, &errOut).execute(args).Code
	return code, out.String() + errOut.String()
}
