/*
 * A manager that is frozen but still subscribed, and the challenge that finds it: internal/protocol/lua/challenge.lua.
 * docs/model.md tells how to read this.
 *
 * All waiters stand in the line at the start, in the order of their numbers, and belong to the managers in every possible
 * way. A holder releases, or lets its lease run out. Manager 0 may freeze at any moment. The others are prompt: they do
 * what is due before the next tick, in any order.
 *
 * Options: N: waiters. TTL: ticks. THAW: manager 0 may wake up. OLD: manager 1 makes no challenges, and answers only the
 * message. LOSSES: challenges whose message is lost. GHOSTS: answers that arrive once more, at any time.
 */

#ifndef N
#define N 4
#endif
#ifndef TTL
#define TTL 3
#endif
#ifndef LOSSES
#define LOSSES 0
#endif
#ifndef GHOSTS
#define GHOSTS 0
#endif

#define M 3          /* managers */
#define NOBODY 255
#define CHALLENGE 100 /* and the number of a manager: the value of a challenge. A waiter's value is its number */
#define ANSWER 1     /* ticks to answer a challenge */
#define OVERTIME 1   /* ticks for which the key outlasts a challenge */

#ifdef OLD
#define isOld(m) (m == 1)
#else
#define isOld(m) false
#endif

/* Redis */
byte key = NOBODY, lease;
bool queued[N];

/* Messages under way. */
bool granted[N], asked[M], ghost[M];
byte losses = LOSSES, ghosts = GHOSTS;

/* The managers. */
byte manager[N];
bool waits[N];
byte valid[N]; /* ticks for which a waiter holds the lock, or would if it took its grant */
byte seen[M];  /* what its last check left in the key, as the value of a challenge or the holder's manager */
bool frozen, wasFrozen;

byte wasted; /* leases that have run out on the frozen manager while a live waiter stood in the line */

hidden byte w, head, suspect, found, judged, idle, leases, challenges, counted, atCaller;

#define runs(m) !(frozen && m == 0)
#define isChallenge(v) (v >= CHALLENGE && v != NOBODY)
#define isOverdue (isChallenge(key) && lease <= OVERTIME)
#define shown (key < N -> manager[key] : key)
#define each for (w : 0 .. N - 1)

inline findHead() {
	head = NOBODY;
	each { if :: queued[w] && head == NOBODY -> head = w :: else fi }
}

inline handOver() {
	findHead();
	key = head;
	if
	:: head == NOBODY -> lease = 0
	:: else ->
		each { assert(w >= head || !waits[w] || granted[w] || manager[w] == 0 && wasFrozen) } /* G2, G4 */
		queued[head] = false; granted[head] = true; lease = TTL; valid[head] = TTL
	fi
}

inline dismiss(m) {
	found = false; /* a waiter of another manager */
	each {
		found = found || queued[w] && manager[w] != m;
#ifdef BREAK_FRONT
		queued[w] = queued[w] && (manager[w] != m || found)
#else
		queued[w] = queued[w] && manager[w] != m
#endif
	}
}

inline open(m) {
#ifdef BREAK_ANNOUNCED
	if :: manager[head] == m -> granted[head] = true; valid[head] = TTL :: else fi;
#endif
	key = CHALLENGE + m; lease = ANSWER + OVERTIME;
	if :: asked[m] = true :: losses > 0 && !isOld(m) -> losses-- fi
}

/* Keeps suspect, whose lease has run out, if its challenge can save time; or else makes it the head's manager, or NOBODY. */
inline choose(m) {
	leases = 0;
	each { leases = leases + (queued[w] && manager[w] == suspect && suspect != m -> TTL : 0) };
	if
	:: leases > ANSWER
	:: else ->
		suspect = NOBODY; leases = 0; challenges = 0; counted = 0; atCaller = false;
		each {
			atCaller = atCaller || queued[w] && manager[w] == m;
			if
			:: queued[w] && !atCaller ->
				leases = leases + TTL;
				challenges = challenges + (counted & (1 << manager[w]) -> 0 : ANSWER);
				counted = counted | (1 << manager[w]);
				suspect = (leases > challenges -> manager[head] : suspect)
			:: else
			fi
		}
	fi
}

/* acquire.lua, for the first waiter of a manager; and the rejoining of the others. */
inline check(m) {
	each { queued[w] = queued[w] || manager[w] == m && waits[w] && !granted[w] };
	judged = isOverdue && !isOld(m) && key != CHALLENGE + m;
	if
#ifndef BREAK_MESSAGEONLY
	:: key == CHALLENGE + m && !isOld(m) -> handOver()
#endif
	:: key == NOBODY || judged ->
		suspect = seen[m];
		if :: judged -> dismiss(key - CHALLENGE); suspect = NOBODY :: else fi;
#ifdef BREAK_HEADONLY
		suspect = NOBODY;
#endif
		findHead();
		choose(m);
		if
		:: suspect == NOBODY || isOld(m) || !judged && isChallenge(seen[m]) -> handOver()
		:: else -> open(suspect)
		fi
	:: else
	fi;
	seen[m] = shown
}

/* Sets found if a manager has a reason to check: the key has changed, a lease or a challenge is over, or it has lost a place. */
inline isDue(m) {
	found = false;
	each {
		found = found || manager[w] == m && waits[w] && !granted[w] &&
			(!queued[w] || key == NOBODY || seen[m] != shown || isOverdue && !isOld(m) && key != CHALLENGE + m)
	}
}

/* release.lua, for a challenge. */
inline giveBack(m) { if :: key == CHALLENGE + m -> handOver() :: else fi }

inline tick() {
	each { valid[w] = (valid[w] > 0 -> valid[w] - 1 : 0) };
	lease--;
	if
	:: lease == 0 ->
		found = false;
		each { found = found || queued[w] && manager[w] != 0 };
		if :: key < N && manager[key] == 0 && frozen && found -> wasted++ :: else fi;
#if !defined(OLD) && !defined(THAW) && GHOSTS == 0
#if TTL > ANSWER
		assert(wasted <= 1); /* G4 */
#else
		assert(wasted * TTL <= TTL + ANSWER); /* further leases cost no more than the challenge would */
#endif
#endif
		key = NOBODY
	:: else
	fi
}

proctype Manager(byte m) {
	byte x;
end:	do
	:: atomic { runs(m) -> isDue(m); if :: found -> check(m) :: else fi }
	:: atomic { runs(m) && asked[m] ->
		asked[m] = false; giveBack(m);
		if :: ghosts > 0 -> ghosts--; ghost[m] = true :: true fi }
	:: atomic { ghost[m] -> ghost[m] = false; giveBack(m) }
	:: atomic { runs(m) -> select(x : 0 .. N - 1);
		if
		:: manager[x] == m && granted[x] -> /* a grant whose lease is over is ignored */
			granted[x] = false; waits[x] = waits[x] && valid[x] == 0;
			assert(valid[x] == 0 || key == x && lease >= valid[x]) /* G1, G6 */
		:: manager[x] == m && key == x && !waits[x] -> valid[x] = 0; handOver()
		:: else
		fi;
		x = 0 }
	od
}

init {
	byte m;
	atomic {
		for (m : 0 .. N - 1) {
			if :: manager[m] = 0 :: manager[m] = 1 :: manager[m] = 2 fi;
			waits[m] = true; queued[m] = true
		};
		handOver();
		for (m : 0 .. M - 1) { seen[m] = NOBODY; run Manager(m) };
		m = 0
	}
end:	do
	:: atomic { !wasFrozen -> frozen = true; wasFrozen = true }
#ifdef THAW
	:: atomic { frozen -> frozen = false }
#endif
	:: atomic { key != NOBODY ->
		idle = true;
		for (m : 0 .. M - 1) { isDue(m); idle = idle && !(runs(m) && (found || asked[m])) };
		each { idle = idle && !(granted[w] && runs(manager[w])) };
		if :: idle -> tick() :: else fi;
		m = 0 }
	od
}
