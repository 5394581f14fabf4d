package simulation

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// A server is one Redis: it runs commands one at a time, in the order in which
// they arrive, and keeps subscriptions.
type server struct {
	net      *network
	store    *store
	scripts  map[string]bool // by SHA-1, until SCRIPT FLUSH
	events   string          // notify-keyspace-events
	onlooker onlooker

	ahead time.Duration // its clock against ours, at the start
	ppm   int64         // and how much faster it runs

	lag *rand.Rand // of the events of expired keys

	// There are two servers, of which one is the master, and which have the same data.
	// The other refuses what writes. If it is linked, it passes on to its own
	// subscribers what the master publishes, whose count knows nothing of them.
	master int
	linked bool
	replid uint32 // see beginHistory

	frozen   bool // takes in requests and runs none
	backlog  []func()
	refusing failure // the answer to all commands on data, if set
	noConfig bool    // CONFIG is forbidden

	// These are for stories with servers that have data of their own.
	number  int           // of its address
	cluster *cluster      // nil: it is part of none
	replica *server       // in a cluster, the one that takes over from it
	follows *server       // whose replica it has become; it gets that one's messages if it is linked
	down    bool          // refuses connections
	full    bool          // refuses what needs memory
	alone   bool          // its replica does not get its writes
	started time.Duration // when it last did
}

// An onlooker is told what clients ask of a server, and what becomes of it.
type onlooker interface {
	isAsked(args []string)
	swallows()           // a silent connection has swallowed a request or its answer
	doubt(args []string) // the client has given up on the answer
	placed(args []string, reply any) (arrived func())
	subscribes(p *process, channel string, atMaster bool)
	begin(c *call)
	running(c *call)
	publishes(text string)
	end(c *call)
}

// clock is the server's clock, since the Unix epoch.
func (s *server) clock() time.Duration { return s.clockAt(s.net.now()) }

func (s *server) clockAt(t time.Duration) time.Duration {
	return s.ahead + t + t*time.Duration(s.ppm)/1_000_000
}

// when returns, on our clock, the moment from which a key is gone that expires
// at the given millisecond of the server's.
func (s *server) when(expires int64) time.Duration {
	target := time.Duration(expires+1) * time.Millisecond
	t := time.Duration(float64(target-s.ahead) / (1 + float64(s.ppm)/1e6))
	for s.clockAt(t) > target {
		t -= time.Microsecond
	}
	for s.clockAt(t) < target {
		t++
	}
	return t
}

// A call is a command that is being run, and what it is part of.
type call struct {
	conn      *conn // nil: not by a manager
	name      string
	script    string // the name of its file, without .lua
	keys      []string
	args      []string
	popped    []*attempt // taken from the queue by this script so far
	taken     []*attempt // likewise by local_handover.lua
	toTell    *attempt   // has been made the owner, and is to hear of it
	drawn     bool       // a token, or tokens
	fenceEnds bool       // the fence, as last set, has a time to live
	byFault   bool
	sent      time.Duration // when the client wrote it
	asking    bool          // it follows ASKING
	wrote     bool          // the script has run a command that writes
}

// acquires reports whether the call is of a script that asks for a key.
func (c *call) acquires() bool { return c.script == "acquire" || c.script == "join" }

// claimedPlace returns the place in the line that such a call names: "" for none, "?" for one that is not known.
func (c *call) claimedPlace() string {
	if c.script == "join" {
		return ""
	}
	return c.args[6]
}

// ownerValues returns the owner values of the locks that a script is called for.
func ownerValues(script string, args []string) (values []string) {
	switch script {
	case "free":
		return args
	case "join":
		for i := 5; i+1 < len(args); i += 2 { // the kind may follow
			values = append(values, args[i])
		}
		return values
	}
	return args[:1]
}

// releases reports whether the call is a release of the key by the owner of that value.
func (c *call) releases(key, value string) bool {
	switch c.script {
	case "release":
		return c.args[0] == value
	case "free":
		for i, v := range c.args {
			if v == value && c.keys[i] == key {
				return true
			}
		}
	}
	return false
}

// arrive runs a request that has made its way.
func (s *server) arrive(c *conn, args []string, sent time.Duration, after mishap) {
	if c.gone {
		return
	}
	growStack(len(args))
	if s.frozen {
		s.backlog = append(s.backlog, func() { s.arrive(c, args, sent, after) })
		return
	}
	reply := any(errFull)
	if after != refused {
		reply = s.execute(c, args, sent)
	}
	s.net.story.add("%v: %v -> %v", c, command(args), answer{reply})
	switch after {
	case replyCut:
		s.net.story.add("%v is cut before the answer", c)
		c.cut()
		return
	case replyLost:
		s.net.story.add("%v goes silent before the answer", c)
		c.downDead = true
	}
	if !strings.HasSuffix(strings.ToUpper(args[0]), "SUBSCRIBE") || reply != nil { // which is answered by messages
		c.reply(encode(nil, reply, c.resp3), true, s.onlooker.placed(args, reply))
	}
}

// growStack makes room for the Lua interpreter in one step. Each request runs on a new goroutine, and doubling its
// stack again and again would take a fifth of a run.
//
//go:noinline
func growStack(i int) byte {
	var room [12 << 10]byte
	return room[i%len(room)]
}

func (s *server) thaw() {
	s.frozen = false
	backlog := s.backlog
	s.backlog = nil
	for _, f := range backlog {
		f()
	}
}

// execute runs a command of a client. A panic, be it of the imitation, of a script or of a check, fails the run.
func (s *server) execute(c *conn, args []string, sent time.Duration) (reply any) {
	defer func() {
		if p := recover(); p != nil {
			s.net.story.violation("the server panics at %.300q: %v", args, p)
			reply = failure("ERR the server has panicked")
		}
	}()
	name, asking := strings.ToUpper(args[0]), c.asking
	c.asking = name == "ASKING"
	switch name {
	case "HELLO":
		c.resp3 = args[1] == "3"
		return mapping{"server", "redis", "version", "7.4.0", "proto", integer(args[1]), "mode", "standalone", "role", "master"}
	case "PING":
		if len(c.subs) > 0 && !c.resp3 {
			return []any{"pong", ""}
		}
		return status("PONG")
	case "CLIENT", "ASKING":
		return status("OK")
	case "COMMAND":
		return []any{}
	case "CLUSTER":
		return s.cluster.slots(args[1:])
	case "CONFIG":
		return s.config(args[1:])
	case "SUBSCRIBE", "UNSUBSCRIBE", "SSUBSCRIBE", "SUNSUBSCRIBE":
		if len(args) == 1 && !strings.HasSuffix(name, "UNSUBSCRIBE") {
			return failure("ERR wrong number of arguments for '" + strings.ToLower(name) + "' command")
		}
		slices.Sort(args[1:]) // they come from a map
		if refusal := s.redirect(args, asking); refusal != "" {
			return refusal
		}
		for _, channel := range args[1:] {
			if !strings.HasSuffix(name, "UNSUBSCRIBE") {
				s.onlooker.subscribes(c.process, channel, c.side == s.master)
				c.subs[channel] = true
			} else {
				delete(c.subs, channel)
			}
			c.push(encode(nil, message{strings.ToLower(name), channel, int64(len(c.subs))}, c.resp3))
		}
		return nil
	}
	if s.refusing != "" {
		return s.refusing
	}
	if c.side != s.master {
		return failure("READONLY You can't write against a read only replica.")
	}
	if refusal := s.redirect(args, asking); refusal != "" {
		return refusal
	}
	current := &call{conn: c, name: name, sent: sent, asking: asking}
	s.onlooker.begin(current)
	defer s.onlooker.end(current)
	switch name {
	case "EVAL", "EVALSHA":
		return s.eval(current, name, args[1:])
	}
	return s.command(current, args)
}

const errFull = failure("OOM command not allowed when used memory > 'maxmemory'.")

// writes has the commands that write, and whether they need memory.
var writes = map[string]bool{
	"SET": true, "INCR": true, "INCRBY": true, "HSET": true, "ZADD": true,
	"DEL": false, "PEXPIRE": false, "PEXPIREAT": false, "PERSIST": false, "HDEL": false,
	"ZREM": false, "ZPOPMIN": false, "ZREMRANGEBYRANK": false, "ZREMRANGEBYSCORE": false,
}

// command runs a command on data, of a client or of a script.
func (s *server) command(current *call, args []string) any {
	name := strings.ToUpper(args[0])
	switch name {
	case "PUBLISH", "SPUBLISH":
		s.onlooker.publishes(args[2])
		return s.publish(args[1], args[2], name == "PUBLISH")
	case "PUBSUB":
		if !strings.HasSuffix(strings.ToUpper(args[1]), "NUMSUB") || len(args) != 3 {
			panic(errArguments)
		}
		return []any{args[2], s.listeners(args[2])}
	case "INFO":
		role := "master"
		if s.follows != nil {
			role = "slave"
		}
		return fmt.Sprintf("# Server\r\nredis_version:7.4.0\r\nuptime_in_seconds:%d\r\n# Replication\r\nrole:%s\r\nmaster_replid:%08x\r\n",
			(s.net.now()-s.started)/time.Second, role, s.head().replid)
	case "WAIT": // does not take its time
		if s.alone {
			return int64(0)
		}
		return int64(1)
	case "SCAN":
		return s.scan(args[1:])
	case "SET":
		if args[1] == protocol.SweepKey && !s.cluster.sweeps {
			return nil
		}
	}
	if needsMemory, ok := writes[name]; ok {
		switch {
		case s.follows != nil:
			return failure("READONLY You can't write against a read only replica.")
		case s.full && needsMemory && !current.wrote: // a script that has begun to write may go on
			return errFull
		}
		current.wrote = true
	}
	return s.head().store.do(args)
}

// head returns the master whose data the server has.
func (s *server) head() *server {
	for s.follows != nil {
		s = s.follows
	}
	return s
}

// scan answers SCAN in one step.
func (s *server) scan(args []string) any {
	options := map[string]string{"MATCH": "*"}
	for args = args[1:]; len(args) > 0; args = args[2:] {
		options[strings.ToUpper(args[0])] = args[1]
	}
	store, found := s.head().store, []any{}
	for _, key := range store.keys() {
		matches, err := path.Match(options["MATCH"], key)
		if err != nil {
			panic(err)
		}
		if matches && (options["TYPE"] == "" || store.do([]string{"TYPE", key}) == status(options["TYPE"])) {
			found = append(found, key)
		}
	}
	return []any{"0", found}
}

func (s *server) eval(current *call, name string, args []string) any {
	sha := strings.ToLower(args[0])
	if name == "EVAL" {
		var err error
		if sha, err = compile(args[0]); err != nil {
			return failure("ERR " + err.Error())
		}
		s.scripts[sha] = true
	} else if !s.scripts[sha] {
		return failure("NOSCRIPT No matching script. Please use EVAL.")
	}
	count := integer(args[1])
	current.keys, current.args = args[2:2+count], args[2+count:]
	current.script = scriptName(args[0])
	if current.script == "acquire" && current.args[2] == "details" {
		s.net.story.congested = true
	}
	s.onlooker.running(current)
	return run(sha, current.keys, current.args, func(args []string) any {
		if s.redirect(args, current.asking) != "" {
			return failure("ERR Script attempted to access a non local key in a cluster node")
		}
		return s.command(current, args)
	})
}

// scripts has the names of the library's scripts, by digest and by text.
var scripts = func() map[string]string {
	files, err := os.ReadDir("../../internal/protocol/lua")
	if err != nil {
		panic(err)
	}
	names := make(map[string]string)
	for _, file := range files {
		name := strings.TrimSuffix(file.Name(), ".lua")
		if name == "try" {
			name = "acquire" // its simple case
		}
		names[protocol.DigestOf(file.Name())], names[protocol.TextOf(file.Name())] = name, name
	}
	return names
}()

// scriptName returns the name of a script that is called by its digest, or by its text.
func scriptName(script string) string {
	name := scripts[script]
	if name == "" {
		panic("what script is this?\n" + script)
	}
	return name
}

// publish sends a message to the subscribers here, whom it counts, and to those at linked replicas. A message for all
// also reaches the other nodes of a cluster.
func (s *server) publish(channel, text string, forAll bool) int64 {
	kind := "message"
	if !forAll && !strings.HasPrefix(channel, "__keyspace@") {
		kind = "smessage"
	}
	receivers := int64(0)
	for _, c := range s.net.conns {
		switch {
		case c.gone || !c.subs[channel]:
			continue
		case c.server == s && c.side == s.master:
			receivers++
		case c.server.head() == s && c.server.linked, forAll && s.cluster != nil:
		default:
			continue
		}
		c.push(encode(nil, message{kind, channel, text}, c.resp3))
	}
	return receivers
}

// notify sends a keyspace event.
func (s *server) notify(event, key string) {
	class := map[string]string{"set": "$", "incrby": "$", "expired": "x"}[event]
	if class == "" {
		class = "g"
	}
	if strings.Contains(s.events, "K") && strings.ContainsAny(s.events, class+"A") {
		s.publish("__keyspace@0__:"+key, event, false)
	}
}

func (s *server) config(args []string) any {
	switch {
	case s.noConfig:
		return failure("NOPERM this user has no permissions to run the 'config' command")
	case strings.ToUpper(args[0]) == "GET":
		return mapping{args[1], s.events}
	default:
		s.events = args[2]
		return status("OK")
	}
}

// listeners returns how many connections the server thinks to be listening.
func (s *server) listeners(channel string) (n int64) {
	for _, c := range s.net.conns {
		if !c.gone && c.subs[channel] && c.server == s && c.side == s.master {
			n++
		}
	}
	return n
}

// failOver makes the other server the master, without the loss of a write. Its clock
// shows another time by so much. The connections to the old one stay open.
func (s *server) failOver(ahead time.Duration, linked bool) {
	s.store.expire()
	s.master, s.linked = 1-s.master, linked
	s.ahead += ahead
	clear(s.scripts)
	s.beginHistory()
}

// beginHistory gives the server a new replication id, as a start or a promotion does.
func (s *server) beginHistory() { s.replid = uint32(s.net.now()) + uint32(s.number) }

// expireLater has a key go some time after its lease, as Redis does in its own
// time when nobody asks for it.
func (s *server) expireLater(expires int64) {
	lag := time.Duration(s.lag.Int64N(int64(2 * time.Second)))
	s.net.at(s.when(expires)+lag, s.store.expire)
}
