//go:build unix

package adaptertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redislock/redislock/internal/testsupport/platform"
)

// Postgres starts a PostgreSQL for the test, and returns its URL. It listens on a socket in its folder and on no port.
func Postgres(t testing.TB) (url string) {
	t.Helper()
	initdb, f := find(t, "initdb", "/usr/lib/postgresql/*/bin", "postgresql"), newFolder(t)
	if output, err := f.command(initdb, "-D", "data", "-U", "postgres", "--auth=trust", "--no-locale", "--encoding=UTF8", "--no-sync").CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, output)
	}
	server := f.command(filepath.Join(filepath.Dir(initdb), "postgres"), "-D", "data", "-k", f.dir, "-c", "listen_addresses=", "-c", "fsync=off")
	serve(t, server, "ready to accept connections")
	return socketURL + f.dir
}

// PgBouncer starts a PgBouncer in transaction mode for a URL from Postgres, and returns its own. It uses its connections
// to the server in turn, so if it has several, a client's next transaction gets another one.
func PgBouncer(t testing.TB, postgres string) (url string) {
	t.Helper()
	pgbouncer, f := find(t, "pgbouncer", "/usr/sbin", "pgbouncer"), newFolder(t)
	must(t, os.WriteFile(filepath.Join(f.dir, "ini"), fmt.Appendf(nil, `[databases]
* = host=%s user=postgres
[pgbouncer]
unix_socket_dir = %s
listen_port = 5432
auth_type = any
pool_mode = transaction
server_round_robin = 1
ignore_startup_parameters = extra_float_digits
`, strings.TrimPrefix(postgres, socketURL), f.dir), 0o644))
	serve(t, f.command(pgbouncer, "ini"), "process up")
	return socketURL + f.dir
}

// socketURL lacks only the folder of the socket.
const socketURL = "postgres:///postgres?user=postgres&sslmode=disable&host="

// find returns the path of a program that Debian keeps in a folder outside most users' PATH.
func find(t testing.TB, program, folder, debianPackage string) string {
	t.Helper()
	if paths, _ := filepath.Glob(filepath.Join(folder, program)); len(paths) > 0 {
		return paths[len(paths)-1]
	}
	path, err := exec.LookPath(program)
	if err != nil {
		t.Fatalf("%v; install it with: apt-get update && apt-get install -y %s", err, debianPackage)
	}
	return path
}

// A folder belongs to a server that refuses to run as root.
type folder struct {
	dir  string
	user *syscall.Credential
}

func newFolder(t testing.TB) folder {
	t.Helper()
	dir, err := os.MkdirTemp("", "redislock-") // that of t.TempDir is too long for a socket
	must(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	if os.Getuid() != 0 {
		return folder{dir: dir}
	}
	const nobody = 65534
	must(t, os.Chown(dir, nobody, nobody))
	return folder{dir, &syscall.Credential{Uid: nobody, Gid: nobody}}
}

func (f folder) command(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Dir, cmd.SysProcAttr = f.dir, &syscall.SysProcAttr{Credential: f.user}
	platform.EndWithParent(cmd, syscall.SIGQUIT)
	return cmd
}

// serve runs a server until the test ends, and returns when it has printed ready.
func serve(t testing.TB, server *exec.Cmd, ready string) {
	t.Helper()
	var output Transcript
	server.Stderr = &output
	must(t, server.Start())
	t.Cleanup(func() {
		_ = server.Process.Signal(syscall.SIGQUIT) // at once
		_ = server.Wait()
	})
	for end := time.Now().Add(time.Minute); !strings.Contains(output.String(), ready); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s has not started:\n%s", server.Path, &output)
		}
	}
}
