//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/redislock/redislock"
	"github.com/spf13/pflag"
)

// replication is the value of --replicas: the arguments of WithReplicas.
type replication struct {
	n       int // 0 if acquisitions wait for no replica
	timeout time.Duration
}

const replicasHelp = "take a lock only once this many replicas have confirmed it: one fewer than each master has (default: wait for none)"

var errReplicas = errors.New("must be a whole number, 1 or more")

func (r *replication) flag(flags *pflag.FlagSet, help string) { flags.Var(r, "replicas", help) }

func (r *replication) Type() string { return "int" }

func (r *replication) String() string { return strconv.Itoa(r.n) }

func (r *replication) Set(text string) error {
	if err := (integer[int]{&r.n}).Set(text); err != nil || r.n < 1 {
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

// unconfirmed returns the failure of a call that ended with ErrNotAcquired although it saw no other holder, or else nil.
// While a call waits for replicas it has the key, so a wait that ends just then may find itself as the holder.
func (r *replication) unconfirmed(err error) error {
	held, taken := errors.AsType[*redislock.HeldError](err)
	if !r.on() || taken && !slices.ContainsFunc(held.Info.Holders, isThisProcess) {
		return nil
	}
	if taken {
		err = errors.New("its turn had come, but --wait ended before the replicas answered")
	}
	return &exit{code: codeUnreachable, err: fmt.Errorf("the lock was not confirmed as --replicas %d requires: %w", r.n, reasonOf(err))}
}

// isThisProcess recognizes this process before it has written its note. A holder that has written one is another,
// even with the same host and process ID, as in the containers of a pod.
func isThisProcess(p redislock.Party) bool {
	host, _ := os.Hostname()
	return p.PID == os.Getpid() && p.Host == host && p.Note["run"] == ""
}
