package adaptertest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Postgres starts a PostgreSQL for the test, and returns its URL. It listens on a socket in its folder and on no port.
func Postgres(t testing.TB) (url string) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	initdb, err := exec.LookPath("initdb")
	if debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(debian) > 0 {
		initdb, err = debian[len(debian)-1], nil
	}
	if err != nil {
		t.Fatalf("%v; install it with: apt-get update && apt-get install -y postgresql", err)
	}
	dir, err := os.MkdirTemp("", "redislock-") // that of t.TempDir is too long for a socket
	must(err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	attr := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Getuid() == 0 { // PostgreSQL refuses to run as root
		const nobody = 65534
		attr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
		must(os.Chown(dir, nobody, nobody))
	}
	var output Transcript
	command := func(path string, args ...string) *exec.Cmd {
		cmd := exec.Command(path, append(args, "-D", filepath.Join(dir, "data"))...)
		cmd.Dir, cmd.SysProcAttr, cmd.Stderr = dir, attr, &output
		return cmd
	}
	if err := command(initdb, "-U", "postgres", "--auth=trust", "--no-locale", "--encoding=UTF8", "--no-sync").Run(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, &output)
	}
	server := command(filepath.Join(filepath.Dir(initdb), "postgres"), "-k", dir, "-c", "listen_addresses=", "-c", "fsync=off")
	must(server.Start())
	t.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGQUIT) // at once
		_ = server.Wait()
	})
	for end := time.Now().Add(time.Minute); !strings.Contains(output.String(), "ready to accept connections"); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("PostgreSQL has not started:\n%s", &output)
		}
	}
	return "postgres:///postgres?user=postgres&sslmode=disable&host=" + dir
}
