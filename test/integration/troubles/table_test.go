package troubles

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	oneIn = flag.Int("one-in", 1, "play one cell in so many, and no costly trouble; 1 is the whole table")
	seed  = flag.Int("seed", 0, "which sample to play")
)

// sampled reports whether a cell is played. A sample consists of diagonals, so it has every trouble on every topology.
// It also has every call on every topology, unless -one-in exceeds the number of troubles.
func sampled(trouble trouble, row, column int) bool {
	stride := *oneIn
	if testing.Short() {
		stride = 48
	}
	return stride == 1 || !trouble.costly && (row+column+*seed)%stride == 0
}

func TestTroubles(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // a second processor would mostly spin
	rows := 0
	for _, kind := range topologies {
		t.Run(string(kind), func(t *testing.T) {
			for _, trouble := range troubles {
				if trouble.on != nil && !trouble.on(kind) {
					continue
				}
				var row []call
				for column, c := range calls {
					refused := kind == quorum && c.notInQuorum
					if !refused && sampled(trouble, rows, column) {
						row = append(row, c)
					}
				}
				rows++
				t.Run(trouble.name, func(t *testing.T) { testRow(t, kind, trouble, row) })
			}
		})
	}
}

// testRow gives each call a world of its own, so that no call clears the trouble away for another. If the trouble is
// costly, the calls that leave the manager open share one.
func testRow(t *testing.T, kind topology, trouble trouble, row []call) {
	var shared map[string][]string
	for _, c := range row {
		t.Run(c.name, func(t *testing.T) {
			faults := shared
			switch {
			case !trouble.costly || c.closes:
				faults = play(t, kind, trouble, c)
			case shared == nil:
				shared = play(t, kind, trouble, slices.DeleteFunc(slices.Clone(row), func(c call) bool { return c.closes })...)
				faults = shared
			}
			for _, fault := range faults[c.name] {
				t.Error(fault)
			}
		})
	}
}

// play runs calls in a new world, and returns the faults of each. The trouble begins when all have prepared.
func play(t *testing.T, kind topology, trouble trouble, calls ...call) map[string][]string {
	faults := make(map[string][]string)
	// go-redis keeps timers in a sync.Pool, and a timer must not leave its bubble. Two collections empty the pool.
	runtime.GC()
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		w, end := newWorld(t, kind, trouble)
		defer end()
		var preparing, playing sync.WaitGroup
		struck := make(chan struct{})
		var scenes []*scene
		for _, c := range calls {
			preparing.Add(1)
			prepared := sync.OnceFunc(preparing.Done)
			s := &scene{world: w, key: "{a}" + c.name + ":1", key2: "{b}" + c.name + ":2"}
			s.strike = func() {
				prepared()
				<-struck
			}
			scenes = append(scenes, s)
			playing.Go(func() {
				defer prepared()
				s.run(c)
			})
		}
		preparing.Wait()
		settle()
		trouble.begin(w)
		close(struck)
		if !trouble.holdsUpReads && !calls[0].closes { // such a call may end its process
			assert.LessOrEqual(t, w.readMeanwhile(), readWithin, "the application has waited for a connection")
		}
		playing.Wait()
		w.hooks.mu.Lock()
		defer w.hooks.mu.Unlock()
		for i, s := range scenes {
			faults[calls[i].name] = append(s.faults, slices.Compact(w.hooks.faults)...)
		}
	})
	return faults
}

func (s *scene) run(c call) {
	var playing sync.WaitGroup
	playing.Go(func() { c.play(s) }) // which may end its goroutine
	playing.Wait()
	if len(s.faults) == 0 {
		s.leavesNothing()
	}
}

// sendNothing lists the public calls that never talk to Redis, besides options and the methods of plain values.
var sendNothing = strings.Fields(`
	FromContext Elector.Context Elector.IsLeader
	Lock.Context Lock.Done Lock.Err Lock.Format Lock.Handle Lock.Key Lock.LogValue Lock.Mode Lock.Settled Lock.Token
	Lock.Tokens Lock.ValidUntil Lock.Value
	LockManager.Elector LockManager.Format LockManager.LogValue LockManager.Prefix LockManager.Semaphore LockManager.Session
	LockManager.SeesGuardPause LockManager.SeesWaiters LockManager.Stats`)

var plainValues = strings.Fields("Counts DeadlockError Error EventKind HeldError KeyspaceMode Mode ObserverFunc PauseError ReplicationError Result ScanError")

func TestTableHasEveryPublicCall(t *testing.T) {
	listed := slices.Clone(sendNothing)
	for _, c := range calls {
		listed = append(listed, strings.Fields(c.covers)...)
	}
	public := slices.Collect(maps.Keys(publicCalls(t)))
	for _, name := range public {
		assert.True(t, slices.Contains(listed, name), "%s needs a row in calls, or a place in sendNothing", name)
	}
	for _, name := range listed {
		assert.True(t, slices.Contains(public, name), "%s is listed, but is no public call", name)
	}
}

// publicCalls returns the root package's exported functions and methods, without options and methods of plain values.
func publicCalls(t *testing.T) map[string]*ast.FuncType {
	calls := make(map[string]*ast.FuncType)
	paths, err := filepath.Glob("../../../*.go")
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
			if f.Recv == nil {
				if !strings.HasSuffix(firstType(f.Type.Results), "Option") {
					calls[f.Name.Name] = f.Type
				}
			} else if receiver := firstType(f.Recv); token.IsExported(receiver) && !slices.Contains(plainValues, receiver) {
				calls[receiver+"."+f.Name.Name] = f.Type
			}
		}
	}
	return calls
}

func firstType(fields *ast.FieldList) string {
	if fields == nil {
		return ""
	}
	return strings.TrimPrefix(types.ExprString(fields.List[0].Type), "*")
}
