package simulation

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestMixes plays the coarse scenario.
func TestMixes(t *testing.T) { scenario(playMix).each(t, func(*story) {}) }

// TestGuardedMixes plays it with the restart guard, on servers that lose writes.
func TestGuardedMixes(t *testing.T) {
	aged := 0
	runs := scenario(playGuardedMix).each(t, func(s *story) { aged += s.aged })
	t.Logf("%d grant messages with the marker's age", aged)
	if runs >= 50**tries {
		require.Positive(t, aged, "no mix plays a handover that needs no confirmation")
	}
}

func TestRegressionMixes(t *testing.T) {
	for _, seed := range []uint64{
		1798697427, 1798698384, // each rest of a manager lengthened the backoff of its subscription
		1798700257, // a quorum counted a node as lacking a lock that it had got back
		1799097229, // a slot's moves refused the cleanup of a campaign until the lease of its grant was over
		1799116280, // a failover brought back a key whose expiry had been judged already
		1799147154, // ReleaseValue freed a key between a claim's SET and its token
		100,        // a quorum called a free key taken, as releases of its chosen value were unanswered
		1799175996, // a break and a reader fell between a claim's SET and its stalled INCRBY
		1799511945, // a key was called taken, as the connection of a redirected request had failed
		1799582991, // a Do within a job left its caller half of the outer lease
		1799583159, // so did one within the load of Once
		1799583142, // the wait of a ReleaseValue was taken for that of the holder
	} {
		scenario(playMix).passes(t, "TestMixes", seed)
	}
	for _, seed := range []uint64{
		1799065763, // a leader with a loss margin gives its key back early, long after a flush
		1799153691, // a snapshot brings back a released group of readers, and another reader joins it
	} {
		scenario(playGuardedMix).passes(t, "TestGuardedMixes", seed)
	}
}

// The losses of those mixes are real: without the guard they lead to a second holder.
func TestMixesOverlapWithoutTheGuard(t *testing.T) {
	for seed := uint64(1); seed <= 300; seed++ {
		var s *story
		quietly(func() { s = (&mix{forgets: true, exposed: true}).tellOf(t, seed) })
		if strings.Contains(s.problems(), "exclusion:") {
			return
		}
	}
	t.Fatal("no mix has two holders")
}

// notPlayed has the exported functions and methods of the root package that no mix calls by name, with the reason.
var notPlayed = map[string]string{
	"Counts.Add":             "adds numbers",
	"DeadlockError.Error":    prints,
	"DeadlockError.Is":       "errors.Is calls it",
	"Error.Error":            prints,
	"Error.Is":               "errors.Is calls it",
	"Error.Unwrap":           "errors.Is calls it",
	"EventKind.String":       prints,
	"HeldError.Error":        prints,
	"KeyspaceMode.String":    prints,
	"Lock.Format":            prints,
	"Lock.LogValue":          prints,
	"LockManager.Format":     prints,
	"LockManager.GuardPause": "is Inspect's request, for a key on which no lock depends",
	"LockManager.LogValue":   prints,
	"LockManager.Prefix":     "only reads a field",
	"Mode.MarshalText":       prints,
	"Mode.String":            prints,
	"Mode.UnmarshalText":     "only parses text",
	"ObserverFunc.Observe":   "the manager calls it",
	"Result.OK":              "only reads a field",
	"ScanError.Error":        prints,
	"ScanError.Unwrap":       "errors.Is calls it",

	"LockManager.SeesGuardPause": "only reads a field",
	"LockManager.SeesWaiters":    "only reads fields",

	"Error.As":                     "errors.As calls it",
	"PauseError.Error":             prints,
	"PauseError.Is":                "errors.Is calls it",
	"ReplicationError.Is":          "errors.Is calls it",
	"PauseError.RetryAfter":        "only reads a field",
	"ReplicationError.Error":       prints,
	"ReplicationError.Unconfirmed": "is constant",
}

const prints = "only makes text"

// Every call and option of the root package is really called in the first mixes, or is in notPlayed.
func TestSimulationCoversEveryPublicCall(t *testing.T) {
	exported := exportedFunctions(t)
	missing := func() []string {
		played := playedNames()
		return slices.DeleteFunc(slices.Clone(exported), func(name string) bool { return played[name] || notPlayed[name] != "" })
	}
	for seed := uint64(1); seed <= 300 && len(missing()) > 0; seed++ {
		scenario(playMix).passes(t, "TestMixes", seed)
	}
	require.Empty(t, missing(), "play these in an act, through uses, or give the reason in notPlayed")
	for name := range notPlayed {
		require.Contains(t, exported, name, "take it out of notPlayed")
		require.False(t, playedNames()[name], "take %s out of notPlayed", name)
	}
}

// exportedFunctions returns the names of the root package's exported functions and methods, as playedNames writes them.
func exportedFunctions(t *testing.T) (names []string) {
	paths, err := filepath.Glob("../../*.go")
	require.NoError(t, err)
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		for _, declaration := range file.Decls {
			f, ok := declaration.(*ast.FuncDecl)
			if !ok || !f.Name.IsExported() {
				continue
			}
			name := f.Name.Name
			if f.Recv != nil {
				receiver := f.Recv.List[0].Type
				if pointer, ok := receiver.(*ast.StarExpr); ok {
					receiver = pointer.X
				}
				name = receiver.(*ast.Ident).Name + "." + name
			}
			if token.IsExported(name) {
				names = append(names, name)
			}
		}
	}
	require.Contains(t, names, "LockManager.Lock")
	return names
}
