// The imports and names that the snippets of the manual may take for granted.
package page

import (
	"context"
	"database/sql"
	"errors"
	"expvar"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"go.opentelemetry.io/otel/propagation"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/fence"
	redislockotel "github.com/redislock/redislock/otel"
	redislockui "github.com/redislock/redislock/ui"
)

var (
	ctx     context.Context
	err     error
	log     *slog.Logger
	mux     *http.ServeMux
	db      *sql.DB
	manager *redislock.LockManager
	lock    *redislock.Lock
	handle  string

	client  *redis.Client
	clients []redis.UniversalClient
	options *redis.Options

	schedule, sendReport, transfer func(context.Context) error
	classOf                        func(key string) string
	enqueue                        func(handle string) error
	export                         func(order string)

	orders []string
	events <-chan struct {
		Customer string
		Apply    func(context.Context) error
	}
)
