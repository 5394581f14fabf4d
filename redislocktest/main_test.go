package redislocktest_test

import (
	"testing"

	"github.com/redislock/redislock/internal/testsupport/platform"
)

func TestMain(m *testing.M) {
	platform.On32BitsRunOnly("32Bits")
	m.Run()
}
