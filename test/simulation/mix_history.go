package simulation

import (
	"math"
	"slices"
	"time"

	"github.com/redislock/redislock"
)

// A history is what the actors of a mix have asked for and were told, and which faults there were.
type history struct {
	clock *network
	busy  []string // who is in which act

	claims     []*claim
	campaigns  []campaign
	holdings   []*holding
	breaks     []*breaking
	handles    []*handle
	limitCalls []*limitCall
	shutdowns  []shutdown

	troubles   []trouble
	losses     []loss
	markings   map[int][]time.Duration // when the guard's marker of each slot was written
	lapses     []lapse
	vacancies  []*vacancy
	setAt      map[string]time.Duration   // when each lock key last got a value
	grants     map[string][]time.Duration // when each owner value has got its key
	removals   map[string][]time.Duration // when a command has removed or replaced each owner value, at any server
	stored     map[storedKey]string       // the last value of each lock key
	limit      int64                      // of the semaphore, as Redis has it
	limitsHeld []limitHeld

	later []func() // checks that need the whole history
}

const never = time.Duration(math.MaxInt64 / 2)

func (h *history) init(n *network) {
	h.clock, h.setAt, h.grants = n, make(map[string]time.Duration), make(map[string][]time.Duration)
	h.removals, h.stored = make(map[string][]time.Duration), make(map[storedKey]string)
	h.markings = make(map[int][]time.Duration)
}

// A storedKey is a key at a node of a quorum, or else at node 0.
type storedKey struct {
	node int
	key  string
}

func (h *history) now() time.Duration { return h.clock.now() }

// A claim is one call that acquires, and the lock that it may get.
type claim struct {
	name    string
	service *service
	keys    []string // in Redis
	ttl     time.Duration
	weight  int64
	under   *redislock.Lock // the lock whose context the call has, or nil

	tries   bool // it does not wait, or only for a time
	renews  bool // until it is unlocked
	extends bool // its caller has called Extend
	nested  bool // its session may hold another lock
	chosen  bool // it has a value of the caller's choice
	trusted bool // it has WithTrustedResult
	aside   bool // it does not simply join the line when it is called
	late    bool // its caller asks for the answer long after it has come
	minHold time.Duration
	linger  time.Duration
	margin  time.Duration // of WithLossMargin

	called, answered time.Duration
	unread           time.Duration // for how long a pause has kept its caller from reading the answer
	err              error         // the answer
	lease            time.Duration // what was left of it at the answer
	waited           bool          // it has found its key taken

	lock    *redislock.Lock
	values  []string
	vague   bool          // not all of its values are known
	given   time.Duration // when its handle was given away although it was not detached
	over    time.Duration // when its caller began to let go of it, or learned of its loss
	kept    bool          // it was detached or forgotten, or its lease has run out: nobody has released it in time
	loss    error
	expires time.Duration // ValidUntil at the loss
}

func (c *claim) String() string { return c.name }

// A campaign is a call of Lead, or the run of an Elector, that has returned. Only its terms are claims.
type campaign struct{ called, answered time.Duration }

// A holding is the time for which a caller believes to hold one key in one mode.
type holding struct {
	*claim
	key         string
	mode        redislock.Mode
	token       int64 // 0: not known
	asked       time.Duration
	from, until time.Duration
}

// A breaking is a call of Break or ReleaseValue, or one with WithSteal.
type breaking struct {
	key              string
	id               string // of the holder, unless it is named by its value
	owner            *claim // whose value is named
	thief            *claim
	grace            time.Duration
	called, answered time.Duration
	err              error
}

// A handle is one that was given to others, and their calls of Resume.
type handle struct {
	of       *claim
	detached bool
	expires  time.Duration
	resumes  []*claim
}

type limitCall struct {
	limit            int64
	called, answered time.Duration
	err              error
}

type limitHeld struct {
	from  time.Duration
	limit int64
}

// A shutdown is one that has returned nil in its time.
type shutdown struct {
	service *service
	at      time.Duration
}

// A lapse is a key that has expired.
type lapse struct {
	key, value string
	set, at    time.Duration
}

// A vacancy is a time for which a key was free.
type vacancy struct {
	key         string
	from, until time.Duration
}

// A trouble lifts the promises about time, and about what calls may fail. Exclusion and the order of tokens stay.
type trouble struct {
	kind        troubleKind
	from, until time.Duration
	ofLoss      bool // its cause is that Redis may have forgotten
	ofPause     bool // it is the time for which requests may fail because of a process's pause
}

type troubleKind int

const (
	refusing  troubleKind = iota // a server answers, but refuses for a moment
	slowed                       // requests or answers are late, but none times out
	disturbed                    // they may time out or be lost
)

// A loss is a moment at which a server has forgotten writes. It lifts exclusion for the calls that began before it,
// unless a restart guard makes up for it.
type loss struct {
	at      time.Duration
	guarded bool
	had     map[string]*entry // the server's data until then
}

func (h *history) troubled(kind troubleKind, d time.Duration) {
	h.troubles = append(h.troubles, trouble{kind: kind, from: h.now(), until: h.now() + d})
}

// spared reports whether a time had no trouble of that kind or a worse one.
func (h *history) spared(kind troubleKind, from, until time.Duration) bool {
	return !slices.ContainsFunc(h.troubles, func(t trouble) bool { return t.kind >= kind && t.from <= until && t.until >= from })
}

func (h *history) calm(from, until time.Duration) bool { return h.spared(refusing, from, until) }

// afterCalm returns the end of the first calm stretch of length d after from.
func (h *history) afterCalm(from, d time.Duration) time.Duration {
	for _, t := range h.troubles { // by their beginning
		if t.from <= from+d && t.until > from {
			from = min(t.until, never)
		}
	}
	return from + d
}

// lostWrites reports whether a server has forgotten writes in that time.
func (h *history) lostWrites(from, until time.Duration) bool {
	return slices.ContainsFunc(h.losses, func(l loss) bool { return l.at >= from && l.at <= until })
}
