//go:build unix

package cli

import (
	"errors"
	"strconv"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/pflag"
)

// replication is the value of --replicas: the arguments of WithReplicas.
type replication struct {
	n       int // 0 if acquisitions wait for no replica
	timeout time.Duration
}

var errReplicas = errors.New("must be a whole number, 1 or more")

func (r *replication) flag(flags *pflag.FlagSet, help string) { flags.Var(r, "replicas", help) }

func (r *replication) Type() string { return "int" }

func (r *replication) String() string { return strconv.Itoa(r.n) }

func (r *replication) Set(text string) error {
	if err := (value.Integer[int]{To: &r.n}).Set(text); err != nil || r.n < 1 {
		return errReplicas
	}
	return nil
}

func (r *replication) on() bool { return r.n > 0 }

// fit chooses a timeout that ends well before the client's. readTimeout is that of the URL, if it has one.
func (r *replication) fit(readTimeout time.Duration) {
	r.timeout = 500 * time.Millisecond
	if readTimeout > 0 {
		r.timeout = readTimeout / 2
	}
}
