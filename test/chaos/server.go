package main

import (
	"os"
	"path/filepath"
	"strconv"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/testsupport/redisserver"
)

const (
	foreignFlags = "El$"  // the notifications that somebody else has switched on
	eventFlags   = "Kgxe" // those that the library uses
)

// A server is a redis-server that records all it does in its append-only file.
type server struct {
	*redisserver.Server
	dir   string
	lives []string // folders with append-only files, one for each database that began empty
	admin *redis.Client
}

func startServer(options redisserver.Options) (*server, error) {
	s := &server{dir: options.Dir}
	var err error
	if options.Dir, err = s.begin(); err != nil {
		return nil, err
	}
	if s.Server, err = redisserver.Start(options); err != nil {
		return nil, err
	}
	s.admin = newAdmin(s.Addr)
	return s, nil
}

// begin makes the folder of an empty database.
func (s *server) begin() (dir string, err error) {
	dir = filepath.Join(s.dir, "redis-"+strconv.Itoa(len(s.lives)))
	s.lives = append(s.lives, dir)
	return dir, os.MkdirAll(dir, 0o755)
}

func (s *server) close() {
	s.admin.Close()
	s.Kill()
}
