package simulation

import (
	crypto "crypto/rand"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
)

// inBubble runs f in fake time. The seed decides the ids of managers and the owner values. A goroutine that outlives
// f is a violation in the story that f has begun.
func inBubble(t *testing.T, seed uint64, story func() *story, f func()) {
	var key [32]byte
	binary.LittleEndian.PutUint64(key[:], seed)
	secure := crypto.Reader
	crypto.Reader = &seeded{source: rand.NewChaCha8(key)}
	defer func() { crypto.Reader = secure }()
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		if !strings.HasPrefix(fmt.Sprint(p), "deadlock: ") {
			panic(p)
		}
		stacks := make([]byte, 64<<10)
		s := story()
		s.violations = append(s.violations, fmt.Sprintf("goroutines: %v\n%s", p, stacks[:runtime.Stack(stacks, true)]))
	}()
	synctest.Test(t, func(*testing.T) { f() })
}

// seeded stands in for the operating system's random bytes.
type seeded struct {
	mu     sync.Mutex
	source *rand.ChaCha8
}

func (s *seeded) Read(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.source.Read(p)
}
