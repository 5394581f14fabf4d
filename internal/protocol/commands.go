package protocol

import "time"

// How each request is written as a command. Each type here is one kind of request, and its
// method appends the command to the arguments of a pipeline. What many commands have in
// common is an `any` here, so that the caller can keep it: boxing it anew for each command
// would cost more than all the rest.

// Claim takes a key that is thought to be free, without a script.
type Claim struct {
	Key, Value any
	TTL        any // in ms
}

func (c Claim) Append(args []any) []any {
	return append(args, "set", c.Key, c.Value, "nx", "px", c.TTL)
}

// Draw draws n tokens at once, without a script.
type Draw struct {
	Fence any
	N     int
}

func (c Draw) Append(args []any) []any { return append(args, "incrby", c.Fence, c.N) }

// Wait has Redis answer once so many replicas have what was written over the connection.
type Wait struct {
	Replicas int
	Timeout  time.Duration
}

func (c Wait) Append(args []any) []any {
	return append(args, "wait", c.Replicas, c.Timeout.Milliseconds())
}

// Acquire calls acquire.lua.
type Acquire struct {
	Keys       []any // see ScriptKeys
	Value, TTL any
	Join       bool // wait in the line, if the key is taken
	Manager    any  // its id
	Grants     any  // what grant channels begin with
	Seq        uint64
	Score      any  // the place in the line; "?" if there may be one that is not known, "" if there is none
	Foreign    bool // the value, where it is found, is another's
	Kind       any  // of who holds the key beside others; nil: exclusive
}

func (c Acquire) Append(args []any, have *Loaded) []any {
	mode := "try"
	if c.Join {
		mode = "join"
	}
	args = acquireScript.appendCall(args, have)
	args = append(args, c.Keys...)
	args = append(args, c.Value, c.TTL, mode, c.Manager, c.Grants, c.Seq, c.Score)
	return appendRest(args, c.Foreign, c.Kind)
}

// Release calls release.lua.
type Release struct {
	Keys            []any // see ScriptKeys
	Value           any
	Manager, Grants any // as for Acquire
	Member          any // of the queue, to be taken out of it; "" if there is none
	Foreign         bool
	Kind            any // as for Acquire
}

func (c Release) Append(args []any, have *Loaded) []any {
	args = releaseScript.appendCall(args, have)
	args = append(args, c.Keys...)
	args = append(args, c.Value, c.Manager, c.Grants, c.Member)
	return appendRest(args, c.Foreign, c.Kind)
}

// Free calls free.lua for n locks. After the arguments here, the caller appends all their
// keys, then all their queues, and then all their values.
type Free struct{ N int }

func (c Free) Append(args []any, have *Loaded) []any {
	return append(freeScript.appendCall(args, have), 2*c.N)
}

// Extend calls extend.lua.
type Extend struct {
	Key, Value any
	TTL        time.Duration
	Kind       any   // as for Acquire
	Keys       []any // see ScriptKeys: of who holds the key beside others
}

func (c Extend) Append(args []any, have *Loaded) []any {
	args = extendScript.appendCall(args, have)
	if c.Kind == nil {
		return append(args, 1, c.Key, c.Value, c.TTL.Milliseconds())
	}
	return append(append(args, c.Keys...), c.Value, c.TTL.Milliseconds(), c.Kind)
}

// Raise calls raise.lua.
type Raise struct{ Fence any }

func (c Raise) Append(args []any, have *Loaded) []any {
	return append(raiseScript.appendCall(args, have), 1, c.Fence)
}

// Probe calls probe.lua.
type Probe struct {
	Key     string // that is never there
	Channel string // of the manager's grants
	Sharded bool   // the channel is
}

func (c Probe) Append(args []any, have *Loaded) []any {
	count := "numsub"
	if c.Sharded {
		count = "shardnumsub"
	}
	return append(probeScript.appendCall(args, have), 1, c.Key, c.Channel, count)
}

// SetLimit calls limit.lua.
type SetLimit struct {
	Keys   []any // see ScriptKeys
	Limit  int64
	Grants any // as for Acquire
}

func (c SetLimit) Append(args []any, have *Loaded) []any {
	return append(append(limitScript.appendCall(args, have), c.Keys...), c.Limit, c.Grants)
}

// Convert calls convert.lua.
type Convert struct {
	Keys        []any // see ScriptKeys
	Value, Kind string
	To, ToKind  string // the owner value and kind from now on
	Grants      any    // as for Acquire
}

func (c Convert) Append(args []any, have *Loaded) []any {
	return append(append(convertScript.appendCall(args, have), c.Keys...), c.Value, c.Kind, c.To, c.ToKind, c.Grants)
}

// Vote calls vote.lua.
type Vote struct {
	Lock       string
	Key, Value any // key: lock as an argument
	Fence      any
	TTL        any   // in ms
	Token      int64 // that is proposed
	MinUptime  int64 // of the server, in s
	Waits      any   // the manager's id, if it goes on to wait for a key that another one holds; else ""
	Polls      bool  // it then hears of no release
	Foreign    bool
}

func (c Vote) Append(args []any, have *Loaded) []any {
	polls := any("")
	if c.Polls {
		polls = 1
	}
	args = append(voteScript.appendCall(args, have), 4, c.Key, c.Fence, rivalKeys+c.Lock, pollKeys+c.Lock,
		c.Value, c.TTL, c.Token, c.MinUptime, c.Waits, polls)
	return appendForeign(args, c.Foreign)
}

// Confirm calls confirm.lua.
type Confirm struct {
	Key, Fence, Value any
	Token             int64
}

func (c Confirm) Append(args []any, have *Loaded) []any {
	return append(confirmScript.appendCall(args, have), 2, c.Key, c.Fence, c.Value, c.Token)
}

// appendForeign tells a script, where that is so, that the owner value is another's if it
// is found.
func appendForeign(args []any, foreign bool) []any {
	if foreign {
		args = append(args, "foreign")
	}
	return args
}

// appendRest appends what goes without saying of most: nothing then.
func appendRest(args []any, foreign bool, kind any) []any {
	if kind == nil {
		return appendForeign(args, foreign)
	}
	return append(args, "", kind) // a value of the caller's choice has nobody beside him
}

// KeyArgs is an array that has room for just what ScriptKeys returns.
type KeyArgs [7]any

// ScriptKeys returns how many keys acquire.lua and release.lua are given, and the keys. The
// lock's own key is given as an argument as well.
func ScriptKeys(lock string, key, fence any) []any {
	k := KeysOf(lock)
	return []any{6, key, k.Queue, fence, k.Shortest, k.Skipped, k.Sharers}
}
