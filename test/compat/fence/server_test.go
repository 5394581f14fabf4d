package fence_test

import (
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	_ "modernc.org/sqlite"

	"github.com/redislock/redislock/internal/testsupport/platform"
)

// patience is for what takes a second or two, on a machine ever so busy.
const patience = time.Minute

// stops end the servers and remove their folders.
var (
	mu    sync.Mutex
	stops []func()
)

func atEnd(stop func()) {
	mu.Lock()
	defer mu.Unlock()
	stops = append(stops, stop)
}

func TestMain(m *testing.M) {
	if addr := os.Getenv(holderRedis); addr != "" {
		if err := runHolder(addr); err != nil {
			panic(err)
		}
		return
	}
	code := m.Run()
	for _, stop := range slices.Backward(stops) {
		stop()
	}
	os.Exit(code)
}

// The servers are started by the first test that needs them. They listen on a socket in
// their folder and on no port.
var (
	startPostgres = sync.OnceValues(func() (*sql.DB, error) {
		return start("postgresql", "pgx", "host=%s user=postgres", func(dir string) ([]*exec.Cmd, error) {
			initdb, err := find("initdb", "/usr/lib/postgresql/*/bin")
			if err != nil {
				return nil, err
			}
			as, err := unprivileged(dir)
			data := filepath.Join(dir, "data")
			cmds := []*exec.Cmd{
				exec.Command(initdb, "-D", data, "-U", "postgres", "--auth=trust", "--no-locale", "--encoding=UTF8", "--no-sync"),
				exec.Command(filepath.Join(filepath.Dir(initdb), "postgres"), "-D", data, "-k", dir, "-c", "listen_addresses=", "-c", "fsync=off"),
			}
			for _, cmd := range cmds {
				cmd.SysProcAttr = &syscall.SysProcAttr{Credential: as}
			}
			return cmds, err
		})
	})
	startMariaDB = sync.OnceValues(func() (*sql.DB, error) {
		return start("mariadb-server-core", "mysql", "unix(%s/socket)/fence", func(dir string) ([]*exec.Cmd, error) {
			mariadbd, err := find("mariadbd", "/usr/sbin")
			// An empty folder will do: without tables of rights, everybody may do everything.
			return []*exec.Cmd{exec.Command(mariadbd, "--no-defaults", "--user="+strconv.Itoa(os.Getuid()),
				"--datadir="+dir, "--socket="+filepath.Join(dir, "socket"), "--skip-networking", "--skip-grant-tables",
				"--innodb-flush-log-at-trx-commit=0", "--innodb-log-file-size=10M")}, errors.Join(err, os.Mkdir(filepath.Join(dir, "fence"), 0o700))
		})
	})
)

// start runs the commands, the last of which is the server, and returns when it answers.
func start(debian, driver, source string, commands func(dir string) ([]*exec.Cmd, error)) (*sql.DB, error) {
	dir, err := os.MkdirTemp("", "redislock-")
	if err != nil {
		return nil, err
	}
	atEnd(func() { os.RemoveAll(dir) })
	cmds, err := commands(dir)
	if err != nil {
		return nil, fmt.Errorf("%w; install it with: apt-get update && apt-get install -y %s", err, debian)
	}
	for _, cmd := range cmds[:len(cmds)-1] {
		cmd.Dir = dir
		if output, err := cmd.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s: %w\n%s", cmd, err, output)
		}
	}

	cmd := cmds[len(cmds)-1]
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return nil, err
	}
	defer log.Close()
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	platform.EndWithParent(cmd, syscall.SIGQUIT)
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	gone := make(chan struct{})
	go func() {
		_ = cmd.Wait()
		close(gone)
	}()
	db, err := sql.Open(driver, fmt.Sprintf(source, dir))
	if err != nil {
		return nil, err
	}
	db.SetMaxIdleConns(20) // to connect takes long
	atEnd(func() {
		db.Close()
		_ = cmd.Process.Signal(syscall.SIGQUIT) // to PostgreSQL: at once
		<-gone
	})
	for deadline := time.After(patience); ; {
		if err = db.Ping(); err == nil {
			return db, nil
		}
		select {
		case <-time.After(10 * time.Millisecond):
			continue
		case <-gone:
		case <-deadline:
		}
		text, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("%s does not answer: %w\n%s", cmd, err, text)
	}
}

// find returns the path of a program that may be out of the way of most users.
func find(name, elsewhere string) (string, error) {
	path, err := exec.LookPath(name)
	if err == nil {
		return filepath.EvalSymlinks(path)
	}
	if paths, _ := filepath.Glob(filepath.Join(elsewhere, name)); len(paths) > 0 {
		return paths[len(paths)-1], nil
	}
	return "", err
}

// unprivileged returns whom PostgreSQL runs as, since it refuses to as root: then it is
// the user that its package has made, and who is given the folder.
func unprivileged(dir string) (*syscall.Credential, error) {
	if os.Getuid() != 0 {
		return nil, nil
	}
	postgres, err := user.Lookup("postgres")
	if err != nil {
		return nil, err
	}
	uid, err1 := strconv.ParseUint(postgres.Uid, 10, 32)
	gid, err2 := strconv.ParseUint(postgres.Gid, 10, 32)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, errors.Join(err1, err2, os.Chown(dir, int(uid), int(gid)))
}

// startSQLite opens a file of the test's own. Who finds it locked waits for so long.
func startSQLite(t *testing.T, wait time.Duration) *sql.DB {
	t.Helper()
	db, err := sql.Open("sqlite", fmt.Sprintf("file:%s?_pragma=busy_timeout(%d)&_pragma=journal_mode(WAL)&_pragma=synchronous(OFF)",
		filepath.Join(t.TempDir(), "db"), wait.Milliseconds()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}
