package redislock_test

import (
	"testing"

	"github.com/redislock/redislock/internal/testsupport/platform"
)

func TestMain(m *testing.M) {
	platform.On32BitsRunOnly("^TestReadme")
	m.Run()
}
