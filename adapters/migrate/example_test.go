package migratelock_test

import (
	"errors"
	"log"
	"os"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	_ "github.com/golang-migrate/migrate/v4/source/file"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	migratelock "github.com/redislock/redislock/adapters/migrate"
)

func Example() {
	locks, err := redislock.NewLockManager(redis.NewClient(&redis.Options{Addr: "redis:6379"}))
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close()
	db, err := database.Open(os.Getenv("DATABASE_URL")) // the service imports its driver
	if err != nil {
		log.Fatal(err)
	}

	m, err := migrate.NewWithDatabaseInstance("file://migrations", "shop", migratelock.Wrap(db, locks, "migrations:shop", migrate.DefaultLockTimeout))
	if err != nil {
		log.Fatal(err)
	}
	defer m.Close()
	if err := m.Up(); err != nil && !errors.Is(err, migrate.ErrNoChange) {
		locks.Close() // log.Fatal skips deferred calls
		log.Fatal(err)
	}
}
