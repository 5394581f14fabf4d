package simulation

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Go leaves much to chance, with no way to seed it: math/rand/v2, the order of a map, the case that select picks, the
// order of timers that are due together, and when a goroutine is preempted. For an exact run, this package is built
// once more with an overlay (go help build) that changes those places of the runtime. No installed file is touched.

// exactVariable is set in the environment of the binary with that runtime.
const exactVariable = "SIMULATION_EXACT"

var isExact = os.Getenv(exactVariable) != ""

// edits are the changes to the files of the standard library.
var edits = []struct{ file, old, new string }{
	// In a bubble, random numbers follow from the fake time, which the seed decides. The order of a map depends on nothing
	// else, so maps that a process makes only once do not matter. Other draws are also counted at each time.
	{"runtime/synctest.go", "type synctestBubble struct {\n", "type synctestBubble struct {\ndrawnAt int64\ndrawn uint64\n"},
	{"runtime/rand.go", "func rand() uint64 {\n", "func rand() uint64 {\nif b := getg().bubble; b != nil {\nreturn scramble(uint64(b.now))\n}\n"},
	{"runtime/rand.go", "// rand returns a random uint64", `//go:nosplit
func scramble(x uint64) uint64 {
	for i := 0; i < 3; i++ {
		x = (x ^ x>>29) * 0x9e3779b97f4a7c15
	}
	return x ^ x>>32
}

//go:linkname draw
func draw() uint64 {
	b := getg().bubble
	if b == nil {
		return rand()
	}
	if b.drawnAt != b.now {
		b.drawnAt, b.drawn = b.now, 0
	}
	b.drawn++
	return scramble(rand() + b.drawn)
}

// rand returns a random uint64`},
	{"math/rand/rand.go", "runtime_rand runtime.rand", "runtime_rand runtime.draw"},
	{"math/rand/v2/rand.go", "runtime_rand runtime.rand", "runtime_rand runtime.draw"},
	{"runtime/select.go", "cheaprandn(uint32(norder + 1))", "uint32(draw() % uint64(norder+1))"},
	{"runtime/time.go", "t.rand = cheaprand()", "t.rand = uint32(draw())"},

	// Every process hashes the keys of maps alike.
	{"internal/runtime/maps/runtime_alg.go", "bootstrapRand()", "(uint64(i+1) * 0x9e3779b97f4a7c15)"},

	// On one processor, a goroutine runs until it blocks, and the next is the one whose turn it is.
	{"runtime/proc.go", "func retake(now int64) uint32 {\n", "func retake(now int64) uint32 {\nif gomaxprocs == 1 {\nreturn 0\n}\n"},
	{"runtime/proc.go", "pp.schedtick%61 == 0 &&", "false &&"},
	{"runtime/proc.go", "const randomizeScheduler = raceenabled", "const randomizeScheduler = false"},
}

// buildExact builds the tests of this package with that runtime, in a folder. It always checks the library's
// invariants, so that a seed replays alike with and without the build tag.
func buildExact(dir string) (binary string, err error) {
	root, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env GOROOT: %w", err)
	}
	replaced := make(map[string]string)
	for _, e := range edits {
		original, edited := filepath.Join(strings.TrimSpace(string(root)), "src", e.file), filepath.Join(dir, strings.ReplaceAll(e.file, "/", "-"))
		from := original
		if replaced[original] != "" {
			from = edited
		}
		text, err := os.ReadFile(from)
		if err != nil {
			return "", err
		}
		if !strings.Contains(string(text), e.old) {
			return "", fmt.Errorf("%s does not contain %q", original, e.old)
		}
		if err := os.WriteFile(edited, []byte(strings.ReplaceAll(string(text), e.old, e.new)), 0o600); err != nil {
			return "", err
		}
		replaced[original] = edited
	}
	text, err := json.Marshal(map[string]any{"Replace": replaced})
	if err != nil {
		return "", err
	}
	overlay, binary := filepath.Join(dir, "overlay.json"), filepath.Join(dir, "simulation.test")
	if err := os.WriteFile(overlay, text, 0o600); err != nil {
		return "", err
	}
	compile := exec.Command("go", "test", "-c", "-tags=invariants", "-vet=off", fmt.Sprint("-race=", raceDetector),
		"-overlay", overlay, "-o", binary)
	if out, err := compile.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return binary, nil
}

// runExactly runs the tests with that runtime, and returns the exit code. If it cannot be built, -exact fails; with
// the other flags the ordinary runtime has to do.
func runExactly() (code int, ran bool) {
	dir, err := os.MkdirTemp("", "simulation")
	if err != nil {
		fmt.Println(err)
		return 1, true
	}
	defer os.RemoveAll(dir)
	binary, err := buildExact(dir)
	if err != nil {
		fmt.Println("seeds may not replay, as the runtime for that cannot be built:", err)
		return 1, *exact
	}
	n := max(1, min(*workers, *seeds))
	if *only != 0 {
		n = 1
	}
	ended := make(chan error)
	for i := range n {
		from, to := *seeds*i/n, *seeds*(i+1)/n
		worker := exec.Command(binary, os.Args[1:]...)
		worker.Args = append(worker.Args, "-first", fmt.Sprint(*first+uint64(from)), "-seeds", fmt.Sprint(to-from))
		worker.Env, worker.Stdout, worker.Stderr = append(os.Environ(), exactVariable+"=1"), os.Stdout, os.Stderr
		go func() { ended <- worker.Run() }()
	}
	for range n {
		if err := <-ended; err != nil {
			fmt.Println(err)
			code = 1
		}
	}
	return code, true
}
