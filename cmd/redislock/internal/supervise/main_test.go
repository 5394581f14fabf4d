//go:build unix

package supervise_test

import (
	"testing"

	"github.com/redislock/redislock/cmd/redislock/internal/cli"
	"github.com/redislock/redislock/cmd/redislock/internal/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, func() { cli.Main("") }) }
