//go:build unix

package connect

import (
	"errors"
	"strconv"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/pflag"
)

// Replication is the value of --replicas: the arguments of WithReplicas.
type Replication struct {
	N       int // 0 if acquisitions wait for no replica
	timeout time.Duration
}

var ErrReplicas = errors.New("must be a whole number, 1 or more")

func (r *Replication) Flag(flags *pflag.FlagSet, help string) { flags.Var(r, "replicas", help) }

func (r *Replication) Type() string { return "int" }

func (r *Replication) String() string { return strconv.Itoa(r.N) }

func (r *Replication) Set(text string) error {
	if err := (value.Integer[int]{To: &r.N}).Set(text); err != nil || r.N < 1 {
		return ErrReplicas
	}
	return nil
}

func (r *Replication) On() bool { return r.N > 0 }

// fit chooses a timeout that ends well before the client's. readTimeout is that of the URL, if it has one.
func (r *Replication) fit(readTimeout time.Duration) {
	r.timeout = 500 * time.Millisecond
	if readTimeout > 0 {
		r.timeout = readTimeout / 2
	}
}
