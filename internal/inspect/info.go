package inspect

import (
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/mode"
)

// Info is that of the public package, which says what it has.
type Info struct {
	Key      string
	Mode     mode.Mode
	Free     bool
	Holders  []Party
	Queue    []Party
	QueueLen int
	Limit    int64
	At       time.Time
}

// Party is that of the public package, which says what it has.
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

// MaxParties is how many of those who wait are named.
const MaxParties = 100

// NameOf returns what may be shown of an owner to anybody: of the default name, which begins
// with host and process, only the program.
func NameOf(owner, host string, pid int) string {
	return strings.TrimPrefix(owner, fmt.Sprintf("%s/%d/", host, pid))
}
