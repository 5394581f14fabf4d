//go:build unix

package adaptertest

import (
	"os"
	"path/filepath"
	"testing"
)

// MariaDB starts a MariaDB for the test, and returns the DSN of an empty database, where everybody may do everything.
// It listens on a socket in its folder and on no port.
func MariaDB(t testing.TB) (dsn string) {
	t.Helper()
	mariadbd, f := find(t, "mariadbd", "/usr/sbin", "mariadb-server-core"), newFolder(t)
	mkdir := f.command("mkdir", "shop") // as the server's user
	mkdir.Stderr = os.Stderr
	must(t, mkdir.Run())
	socket := filepath.Join(f.dir, "socket")
	serve(t, f.command(mariadbd, "--no-defaults", "--datadir="+f.dir, "--socket="+socket, "--skip-networking", "--skip-grant-tables",
		"--innodb-flush-log-at-trx-commit=0", "--innodb-log-file-size=10M"), "ready for connections")
	return "unix(" + socket + ")/shop"
}
