package idempotency_test

import (
	"testing"

	"github.com/redislock/redislock/internal/adaptertest"
	"github.com/redislock/redislock/internal/redistest"
)

func TestReadmeProgramExecutesAnOrderOnce(t *testing.T) {
	t.Parallel()
	adaptertest.RequireOneOrder(t, redistest.BuildReadme(t, "README.md", "import (", `import ("time"`,
		"fmt.Fprintln(w,", `log.Print("works"); time.Sleep(300*time.Millisecond); fmt.Fprintln(w,`), "Idempotency-Key")
}
