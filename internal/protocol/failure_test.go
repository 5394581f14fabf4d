package protocol

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// answerError is an error reply from Redis.
type answerError string

func (e answerError) Error() string { return string(e) }
func (answerError) RedisError()     {}

const sha = "c664a3bf70bd1d45c4284ffebb65a6f2299bfc9f"

// scriptWrappers shows, by server, how a script reports the error of one of its commands; %s is that error.
var scriptWrappers = map[string]string{
	"6.2, raised":        "ERR Error running script (call to f_" + sha + "): @user_script:58: @user_script: 58: -%s ",
	"6.2, returned":      "@user_script: 31: -%s  ",
	"6.2, of a command":  "ERR Error running script (call to f_" + sha + "): @user_script:7: %s",
	"7, raised":          "%s script: " + sha + ", on @user_script:58.",
	"Valkey, raised":     "%s script: on @user_script:58.",
	"returned, or plain": "%s",
	"Kvrocks":            "ERR %s",
}

var saidOf = map[string]Failure{
	"READONLY You can't write against a read only replica.":                            Replica,
	"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.": Replica,
	"LOADING Redis is loading the dataset in memory":                                   Recovering,
	"CLUSTERDOWN The cluster is down":                                                  Recovering,
	"TRYAGAIN Multiple keys request during rehashing of slot":                          Recovering,
	"OOM command not allowed when used memory > 'maxmemory'.":                          Unready,
	"NOREPLICAS Not enough good replicas to write.":                                    Unready,
	"MISCONF Redis is configured to save RDB snapshots, but it's currently unable to":  Unready,
	"BUSY Redis is busy running a script. You can only call SCRIPT KILL":               Unready,
	"UNBLOCKED client unblocked via CLIENT UNBLOCK":                                    Unready,
	"UNBLOCKED force unblock from blocking operation, instance state changed":          Unready,
	"WRONGTYPE Operation against a key holding the wrong kind of value":                Final,
}

func TestClassifyRefusalsWrappedByScripts(t *testing.T) {
	for text, want := range saidOf {
		for by, form := range scriptWrappers {
			err := answerError(fmt.Sprintf(form, text))
			require.Equal(t, want, Classify(err), "%s: %q", by, err)
			require.Equal(t, want, Classify(fmt.Errorf("by a hook: %w", err)), "%s: %q", by, err)
		}
	}
}

func TestClassifyMapsEachErrorToItsFailure(t *testing.T) {
	for text, want := range map[string]Failure{
		"NOSCRIPT No matching script. Please use EVAL.":                                     NoScript,
		"NOSCRIPT No matching script.":                                                      NoScript,
		"MOVED 3999 127.0.0.1:6381":                                                         Redirected,
		"ASK 3999 127.0.0.1:6381":                                                           Redirected,
		"BUSYKEY Target key name already exists.":                                           Final,
		"ERR max number of clients reached":                                                 Unsent,
		"ERR max number of clients + cluster connections reached":                           Unsent,
		"NOAUTH Authentication required.":                                                   Unsent,
		"WRONGPASS invalid username-password pair or user is disabled.":                     Unsent,
		"DENIED Redis is running in protected mode because":                                 Unsent,
		"NOPERM User u has no permissions to run the 'select' command":                      Unsent,
		"NOPERM this user has no permissions to run the 'client|setname' command":           Unsent,
		"NOPERM this user has no permissions to run the 'client' command or its subcommand": Unsent,
		"NOPERM this user has no permissions to run the 'evalsha' command":                  Final,
		"NOPERM No permissions to access a key":                                             Final,
		"NOPERM No permissions to access a channel":                                         Final,
		"ERR The user executing the script can't run this command or subcommand":            Final,
		"ERR unknown command 'evalsha', with args beginning with: 'READONLY ' 'OOM '":       Final,
		"ERR unknown command `evalsha`, with args beginning with: `-READONLY You`":          Final,
		"CROSSSLOT Keys in request don't hash to the same slot":                             Final,
		"": Final,
	} {
		require.Equal(t, want, Classify(answerError(text)), "%q", text)
	}
	dial := &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	for err, want := range map[error]Failure{
		redis.Nil:                              Empty,
		fmt.Errorf("by a hook: %w", redis.Nil): Empty,
		redis.ErrClosed:                        ClientClosed,
		redis.ErrPoolTimeout:                   Unsent,
		redis.ErrPoolExhausted:                 Unsent,
		dial:                                   Unsent,
		fmt.Errorf("by a wrapper: %w", dial):   Unsent,
		&net.OpError{Op: "read"}:               Unanswered,
		io.EOF:                                 Unanswered,
		context.DeadlineExceeded:               Unanswered,
	} {
		require.Equal(t, want, Classify(err), "%v", err)
	}
	require.Equal(t, Success, Classify(nil))
}

// An error during connection setup is never the request's reply: not nil, not NOSCRIPT, and not a redirection.
func TestSetupErrorIsNotARequestsReply(t *testing.T) {
	for _, err := range []error{
		redis.Nil, answerError("NOSCRIPT No matching script."), answerError("MOVED 1 127.0.0.1:1"), answerError("ASK 1 127.0.0.1:1"),
		answerError("ERR DB index is out of range"), answerError("NOPERM No permissions to access a key"),
		answerError("ERR AUTH <password> called without any password configured for the default user."),
	} {
		require.Equal(t, Unsent, Classify(MarkSetupError(err)), "%v", err)
	}
	for text, want := range saidOf {
		if want != Final {
			require.Equal(t, want, Classify(MarkSetupError(answerError(text))), "it passes, as %q does", text)
		}
	}
	require.Equal(t, Unanswered, Classify(MarkSetupError(io.EOF)), "it is not known where that befell")
	require.NoError(t, MarkSetupError(nil))
}

// Only the prefix that Redis itself writes counts. A key, value or argument that it repeats is never taken for an error
// code.
func FuzzErrorCodes(f *testing.F) {
	for text := range saidOf {
		for _, form := range scriptWrappers {
			f.Add(fmt.Sprintf(form, text), text)
		}
	}
	f.Add("@user_script:", "@user_script: 1: ")
	f.Add("ERR ERR READONLY ", "Error running script (call to f_): -OOM ")
	known := regexp.MustCompile(`^(?s:(ERR )?(Error running script \(call to [^ ]*?\): )?(@user_script: ?[0-9]+: -?)*` +
		`((NOSCRIPT|MOVED|ASK|LOADING|CLUSTERDOWN|TRYAGAIN|READONLY|MASTERDOWN|BUSY|OOM|MISCONF|NOREPLICAS|UNBLOCKED|NOAUTH|WRONGPASS|DENIED|NOPERM)( |$)|max number of clients))`)
	f.Fuzz(func(t *testing.T, text, argument string) {
		if got := Classify(answerError(text)); got != Final && !known.MatchString(text) {
			t.Errorf("%q counts as %d", text, got)
		}
		for _, message := range []string{
			"ERR unknown command 'evalsha', with args beginning with: '" + argument + "' ",
			"ERR wrong number of arguments for '" + argument + "' command",
			"WRONGTYPE " + argument,
			"ERR " + sha + " " + argument,
			"NOPERM No permissions to access a key: " + strings.ReplaceAll(argument, " run the '", ""),
		} {
			if got := Classify(answerError(message)); got != Final {
				t.Errorf("%q counts as %d", message, got)
			}
		}
		for refusal, want := range saidOf {
			for by, form := range scriptWrappers {
				message := fmt.Sprintf(form, refusal+" "+argument)
				if got := Classify(answerError(message)); got != want {
					t.Errorf("%s: %q counts as %d", by, message, got)
				}
			}
		}
	})
}

// go-redis returns the first error for a slot whose master is marked as failed. predixy returns the second for a
// server that has gone.
func TestClientAndProxyErrorsAreTransient(t *testing.T) {
	require.Equal(t, Recovering, Classify(errors.New("redis: cluster topology contains a node that is not online: slot 1 master is fail")))
	require.Equal(t, Unanswered, Classify(errorReply("ERR server connection close")))
}

// A cluster client for Sentinel drops the cause if the Sentinels go away before it has asked for the replicas.
func TestUnreachableSentinelsAreAnOutageUnlessTheyRefuse(t *testing.T) {
	const text = "redis: all sentinels specified in configuration are unreachable"
	require.True(t, IsOutage(errors.New(text)))
	require.False(t, IsOutage(fmt.Errorf(text+": %w", errorReply("WRONGPASS invalid username-password pair"))))
	require.False(t, IsOutage(fmt.Errorf(text+": %w", errors.New("tls: failed to verify certificate"))))
}

// How a connection ends depends on its kind, and on whether a read or a write meets the end first.
func TestEveryBrokenConnectionIsAnOutage(t *testing.T) {
	reset := os.NewSyscallError("read", syscall.ECONNRESET)
	for _, err := range []error{io.EOF, io.ErrUnexpectedEOF, io.ErrClosedPipe, net.ErrClosed, reset, &net.OpError{Op: "read", Err: reset}} {
		require.True(t, IsOutage(err), err)
	}
	require.False(t, IsOutage(redis.ErrClosed))
}
