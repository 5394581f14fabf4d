package inspect

import (
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/mode"
)

// Info mirrors the type in the public package, which documents its fields.
type Info struct {
	Key       string
	Mode      mode.Mode
	Free      bool
	Holders   []Party
	Queue     []Party
	QueueLen  int
	Limit     int64
	MinHoldID string
	FreeIn    time.Duration
	At        time.Time
}

// Party mirrors the type in the public package, which documents its fields.
type Party struct {
	ID      string
	Owner   string
	Host    string
	PID     int
	Note    map[string]string
	Mode    mode.Mode
	Weight  int64
	Since   time.Time
	Left    time.Duration
	Token   int64
	Foreign bool
}

// MaxParties is the maximum number of waiters that are listed.
const MaxParties = 100

// PublicName returns the part of an owner's name that may be shown to anybody. For the default name, which begins with the
// host and process, that is only the program.
func PublicName(owner, host string, pid int) string {
	return strings.TrimPrefix(owner, fmt.Sprintf("%s/%d/", host, pid))
}
