package fence_test

import (
	"testing"

	"github.com/redislock/redislock/internal/testsupport/platform"
)

func TestMain(m *testing.M) {
	platform.On32BitsRunOnly("^Test(Guard|Handler|Eval|HighestToken|Invalid|Tokens|Script)")
	m.Run()
}
