package main

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// current stands for the checkout among the commits.
const current = "checkout"

// checkoutTags are the tags of the other tests, so that the checkout is not compiled once more.
const checkoutTags = "invariants"

// programs has what program has built, by commit. They are in programsDir.
var (
	programs    = make(map[string]string)
	programsDir string
)

func TestMain(m *testing.M) {
	var err error
	if programsDir, err = os.MkdirTemp("", "redislock-release-"); err != nil {
		panic(err)
	}
	defer os.RemoveAll(programsDir)
	m.Run()
}

// build builds the programs of the checkout and of some releases, before a test starts anything that has a time limit.
func build(t *testing.T, commits ...string) {
	for _, commit := range slices.Concat(commits, []string{current}) {
		program(t, commit)
	}
}

// program returns testdata/process, built against a commit.
func program(t *testing.T, commit string) string {
	t.Helper()
	if programs[commit] != "" {
		return programs[commit]
	}
	tree, tags := checkout(t).dir, checkoutTags
	if commit != current {
		tree, tags = released(t, commit), ""
	}
	// The module of the tests names the version of SQLite, and has the checksums that the commit lacks.
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, os.DirFS("testdata/process")))
	write(t, filepath.Join(dir, "go.sum"), read(t, "../../go.sum")+read(t, filepath.Join(tree, "go.sum")))
	write(t, filepath.Join(dir, "go.mod"), "module process\n\ngo 1.27.0\n")
	edit := []string{"mod", "edit", "-require", rootPath + "@v0.0.0", "-replace", rootPath + "=" + tree}
	if commit == format0 {
		tags = "format0"
	} else {
		const adapter folder = "adapters/idempotency"
		edit = append(edit, "-require", adapter.path()+"@v0.0.0", "-replace", adapter.path()+"="+filepath.Join(tree, string(adapter)),
			"-require", must(t, ".", nil, "go", "list", "-m", "-f", "{{.Path}}@{{.Version}}", "modernc.org/sqlite"))
	}
	env, binary := []string{"GOWORK=off"}, filepath.Join(programsDir, commit)
	must(t, dir, env, "go", edit...)
	must(t, dir, env, "go", "build", "-mod=mod", "-race", "-buildvcs=false", "-ldflags=-s -w", "-tags="+tags, "-o", binary, ".")
	programs[commit] = binary
	return binary
}

// A process is a running program. It is killed when it has taken longer than patience.
type process struct {
	commit string
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Reader
}

func start(t *testing.T, commit string, args ...string) *process {
	t.Helper()
	binary := program(t, commit)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	p := &process{commit: commit, cmd: exec.CommandContext(ctx, binary, args...)}
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), "GORACE=atexit_sleep_ms=0"), t.Output()
	out, err := p.cmd.StdoutPipe()
	require.NoError(t, err)
	p.out = bufio.NewReader(out)
	p.in, err = p.cmd.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, p.cmd.Start())
	t.Cleanup(func() {
		cancel()
		_ = p.cmd.Wait()
	})
	return p
}

func (p *process) tell(t *testing.T, line string) {
	t.Helper()
	_, err := io.WriteString(p.in, line+"\n")
	require.NoError(t, err, p.commit)
}

func (p *process) hear(t *testing.T) string {
	t.Helper()
	line, err := p.out.ReadString('\n')
	require.NoError(t, err, "%s has ended, or waited in vain", p.commit)
	return line[:len(line)-1]
}

// tokenAfter waits for a grant to the process, and returns its token, which has to be higher than the last one.
func (p *process) tokenAfter(t *testing.T, last int64) int64 {
	t.Helper()
	token, err := strconv.ParseInt(p.hear(t), 10, 64)
	require.NoError(t, err)
	require.Greater(t, token, last, p.commit)
	return token
}

func (p *process) unlock(t *testing.T) {
	t.Helper()
	p.tell(t, "unlock")
	require.Equal(t, "released", p.hear(t))
}

// rest returns the output of the process until its end.
func (p *process) rest(t *testing.T) string {
	t.Helper()
	rest, err := io.ReadAll(p.out)
	require.NoError(t, err)
	return string(rest)
}

// finish ends the input of the process, and returns the rest of its output.
func (p *process) finish(t *testing.T) string {
	t.Helper()
	_ = p.in.Close() // it may be closed already
	rest := p.rest(t)
	require.NoError(t, p.cmd.Wait(), p.commit)
	return rest
}
