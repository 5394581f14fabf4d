/*
 * Local handover, for Spin: callers of one process pass a lock on without asking Redis each
 * time. docs/model.md says what is modelled, what is left out, and what is checked.
 *
 * One key. Callers 0 to N-1 stand in its line in this order; the first has just been granted
 * it. Inlines carry the names of what they mirror in internal/queue (local handover.go, localHandover_end.go, answer.go),
 * internal/lock/transitions.go and the scripts.
 *
 * Options, by -D:
 *   N=4            callers, at most four
 *   M0=A ...       the process of each, A or B
 *   TTL=2          of all, in ticks; a tick may come at any time
 *   LEAD=0         ticks that may have begun since Redis was asked, as the lock is passed on
 *   MOST=N         who are taken out of the line to follow somebody
 *   CANCELS=0      waiters that leave
 *   LOSSES=0       requests or answers that are lost, and sent again
 *   COPIES=0       requests of a local handover that are given up while they are under way: they may arrive
 *                  at any time
 *   REFUSALS=0     requests of a local handover that Redis refuses
 *   ENDS=0         local handovers that are dissolved although the key is theirs, at any moment: as somebody
 *                  keeps the lock for long, or goes on with it alone, or as the way grows longer
 *   CRASHES=0      processes that die
 *   DELETES=0      times that a foreign program deletes the key. It may take it for itself then
 *   FLUSHES=0      times that Redis loses everything
 *   FAILOVER       a replica takes over that lacks all that was written since some moment
 *   AWAY=c         caller c was cut off, and lost its place; it comes back to it at any moment
 *   TOKENS         tokens are checked
 *   PROMPT         a tick comes only when nothing is under way and no timer is due
 *   TICKS=t        so many ticks; without it, any number
 *   LIVE           nobody waits forever, as an LTL formula; with PROMPT
 *   BREAK_...      deliberate errors
 */

#ifndef N
#define N 4
#endif
#ifndef TTL
#define TTL 2
#endif
#ifndef LEAD
#define LEAD 0
#endif
#ifndef MOST
#define MOST N
#endif
#ifndef CANCELS
#define CANCELS 0
#endif
#ifndef LOSSES
#define LOSSES 0
#endif
#ifndef COPIES
#define COPIES 0
#endif
#ifndef REFUSALS
#define REFUSALS 0
#endif
#ifndef ENDS
#define ENDS 0
#endif
#ifndef CRASHES
#define CRASHES 0
#endif
#ifndef DELETES
#define DELETES 0
#endif
#ifndef FLUSHES
#define FLUSHES 0
#endif

#define A 0
#define B 1

#ifndef M0
#define M0 A
#endif
#ifndef M1
#define M1 A
#endif
#ifndef M2
#define M2 A
#endif
#ifndef M3
#define M3 B
#endif

#define process(i)	((i) == 0 -> M0 : ((i) == 1 -> M1 : ((i) == 2 -> M2 : M3)))
#define among(i, set)	(((set) >> (i)) & 1)

/* --- Redis --- */

#define FOREIGN	(N+1)

byte key;		/* whose value it holds, plus 1 */
byte pttl;
byte queue;		/* who stands in the line. Places never change: that of caller i is i */
#ifdef TOKENS
byte fence;
#define draw(n)		fence = fence + (n); assert(fence < 200)
#else
#define fence		0
#define draw(n)		skip
#endif
#ifdef FAILOVER
byte rkey, rpttl, rqueue;	/* what the replica has, once it has stayed behind */
byte fails = 2;
#define shaken		(fails == 0)	/* it may lack an extension as well */
#else
#define shaken		0
#endif

/* --- the library --- */

#define WAITING	0
#define HELD	1
#define LOST	2
#define LEAVING	3
#define GONE	4
#define DEAD	5

byte st[N];
byte valid[N];		/* ticks until ValidUntil */
byte localHandoverOf[N];		/* the first caller of this caller's local handover, plus 1 */
bit  asked[N];		/* Redis is asked about its place in the line, or is about to be */
bit  doubt[N];
bit  pardon[N];		/* it has lost its place by a fault: others may pass it */
byte looking[2];	/* of each process, after the line: 0: no timer; 1: it is due; else in how many ticks, plus 1 */

typedef LocalHandover {		/* by the first of it, whose value the key has */
	bit open;
	bit over;
	bit barred;
	bit sure;	/* Redis was asked since the holder got the lock, and the key is theirs */
	bit left;	/* the first has given it back, and it is kept for others */
	byte holder;	/* plus 1 */
	byte timer;	/* of lookAt, as looking */
	byte back;	/* who are to be put back into the line */
	/* What Redis is asked. */
	byte ph;
	byte next;	/* whom it is to take out of the line */
	byte places;	/* whom it is to put back */
	byte age;
	bit after;	/* it was sent after the holder got the lock */
	bit mine;	/* the answer */
	byte taken;
#ifdef TOKENS
	byte token;
	byte tokens[N];
	byte n;
#endif
	/* To check: */
	byte lost;	/* 0: no fault has taken the key from them; else how many ticks ago, plus 1 */
	byte blind;	/* likewise: since when somebody has the lock who got it after that */
};
LocalHandover r[N];

/* --- the network: one request of each caller, and the message that it holds the lock --- */

#define JOIN	1	/* acquire.lua */
#define LOOK	2	/* likewise, by the timer */
#define REL	3	/* release.lua */

#define SENT	1
#define DONE	2	/* the answer is under way */
#define STALLED	3	/* of a local handover: it is given up, and sent again once what was sent comes too late */

byte op[N], ph[N], age[N];
bit  rheld[N], radded[N];
byte rlease[N];
byte ahead[N];		/* whose requests went out before it */
bit  gm[N];
byte ga[N];
bit  stray[N];		/* a grant that nobody waits for is given back */
#ifdef TOKENS
byte rtoken[N], gtoken[N], top;
#endif
byte copy, cnext, cplaces;	/* a request of a local handover that was given up, by the first, plus 1 */
bit  late;		/* its time is over */

byte cancels = CANCELS, losses = LOSSES, copies = COPIES, refusals = REFUSALS, ends = ENDS, crashes = CRASHES;
byte deletes = DELETES, sets = 1, flushes = FLUSHES;

#ifdef TICKS
byte ticks = TICKS;
#endif

/* Scratch, dead between steps. */
hidden byte q, f, k, x, v, h, next, rest, count, seen, room;
hidden byte stop, ok, some;

#define waits(i)	(st[i] == WAITING)
#define has(i)		(st[i] == HELD && valid[i] > 0 && !r[i].left)
#ifdef BREAK_ASKED
#define inFlight(i)	(ph[i] != 0)
#else
#define inFlight(i)	(ph[i] != 0 || asked[i])
#endif
#define isQuiet(i)	(!inFlight(i) && !doubt[i])
#if defined BREAK_EARLYEND
#define isAsking(l)	0
#elif defined BREAK_EARLYBACK
#define isAsking(l)	(r[l].ph != 0 && r[l].places == 0)
#else
#define isAsking(l)	(r[l].ph != 0)
#endif
#if N == 4
#define underWay(m)	(out(0, m) | out(1, m) | out(2, m) | out(3, m))
#else
#define underWay(m)	(out(0, m) | out(1, m) | out(2, m))
#endif
#define out(i, m)	((ph[i] == SENT && process(i) == (m)) << (i))
#define inLine(i)	(waits(i) && localHandoverOf[i] == 0)
#define below(i, set)	((set) & ((1 << (i)) - 1))

/* --- Redis: what the scripts do --- */

inline handover(asks)	/* the key is free. x: who has it now, plus 1 */
{
	x = 0;
	for (q : 0 .. N-1) {
		if
		:: x == 0 && among(q, queue) ->
			queue = queue & ~(1 << q);
			if :: st[q] != DEAD -> x = q+1 :: else fi	/* nobody listens for the dead */
		:: else
		fi
	};
	if
	:: x != 0 ->
		assert(st[x-1] != GONE || pardon[x-1]);	/* nobody gets it twice */
		key = x; pttl = TTL; r[x-1].lost = 0; r[x-1].blind = 0; draw(1);
		if
		:: x != asks -> gm[x-1] = 1; ga[x-1] = 0;
#ifdef TOKENS
			gtoken[x-1] = fence;
#endif
		:: else -> gm[x-1] = 0; ga[x-1] = 0	/* an older one: the library can tell */
		fi
	:: else -> key = 0; pttl = 0
	fi
}

inline acquire(i)
{
	rheld[i] = 0; radded[i] = 0;
	if
	:: key == i+1 -> queue = queue & ~(1 << i); draw(1); rheld[i] = 1
	:: key != i+1 ->
		radded[i] = !among(i, queue);
		queue = queue | (1 << i);
		if
		:: key == 0 -> handover(i+1); rheld[i] = (key == i+1)
		:: else
		fi
	fi;
	rlease[i] = pttl;
#ifdef TOKENS
	rtoken[i] = fence;
#endif
}

inline release(i)
{
	queue = queue & ~(1 << i);
	if :: key == i+1 -> handover(0) :: else fi
}

/* local_handover.lua: ok, count */
inline localHandover(i, list, olds, overdue)
{
	ok = (key == i+1 && !(overdue && (list | olds) != 0)); count = 0;
	if
	:: ok ->
		if :: pttl < TTL -> pttl = TTL :: else fi;
		queue = queue | olds;
		rest = list; stop = 0;
		for (q : 0 .. N-1) {
			if
			:: !stop && among(q, queue) ->
				if
				:: among(q, rest) && below(q, rest) == 0 ->
					assert(below(q, queue & ~list) == 0);	/* nobody is passed over */
					rest = rest & ~(1 << q);
#ifndef BREAK_STAY
					queue = queue & ~(1 << q);
#endif
					count++
				:: else ->
#ifndef BREAK_NOHEAD
					stop = 1
#endif
				fi
			:: else
			fi
		};
#ifndef BREAK_COUNTON	/* tokens are not drawn, but counted on from the last */
		draw(count)
#endif
	:: else
	fi
}

/* --- the library --- */

inline send(i, o) { ahead[i] = underWay(process(i)); op[i] = o; ph[i] = SENT; age[i] = 0 }

inline sent(i) { for (k : 0 .. N-1) { ahead[k] = ahead[k] & ~(1 << i) } }

inline clear(i)
{
	op[i] = 0; ph[i] = 0; age[i] = 0; rheld[i] = 0; radded[i] = 0; rlease[i] = 0; ahead[i] = 0;
#ifdef TOKENS
	rtoken[i] = 0;
#endif
}

inline lookBy(m, t) { if :: looking[m] == 0 || (t) < looking[m] -> looking[m] = t :: else fi }

inline cleanUp(i) { if :: !inFlight(i) && !isAsking(i) -> send(i, REL) :: else fi }

inline end(i) { st[i] = LEAVING; valid[i] = 0; cleanUp(i) }

inline standAgain(i) { if :: inFlight(i) -> doubt[i] = 1 :: else -> doubt[i] = 0; send(i, JOIN) fi }

#define members(l, i)	(localHandoverOf[i] == l+1 && st[i] != LOST)

inline followers(l)	/* next: who seems to follow. Redis knows */
{
	next = 0; stop = 0; room = MOST;
	for (f : 0 .. N-1) { if :: members(l, f) && waits(f) && room > 0 -> room-- :: else fi };
	for (f : 0 .. N-1) {
		if
		:: !stop && inLine(f) && process(f) == process(l) ->
			if :: isQuiet(f) && room > 0 -> next = next | (1 << f); room-- :: else -> stop = 1 fi
		:: else
		fi
	}
}

inline askWhoFollows(l)
{
	if
	:: r[l].ph == 0 ->
		next = 0;
		if :: !r[l].over && r[l].back == 0 -> followers(l) :: else fi;
		for (f : 0 .. N-1) { if :: among(f, next) -> asked[f] = 1 :: else fi };
		r[l].next = next; r[l].places = r[l].back; r[l].back = 0;
		r[l].ph = SENT; r[l].age = 0; r[l].after = 1
	:: else
	fi
}

inline enter(who, drawn, whose)	/* hold, and LetInOne. whose: its value is in the key */
{
	st[who] = HELD;
	for (k : 0 .. N-1) {	/* nobody is passed over */
		assert(k >= who || !waits(k) || pardon[k])
	};
#ifdef TOKENS
	assert(drawn > top || r[whose].lost);
	if :: drawn > top -> top = drawn :: else fi
#endif
}

inline hold(i, drawn)	/* v: ticks that are left */
{
	enter(i, drawn, i);
	valid[i] = v;
	lookBy(process(i), TTL+1);
	followers(i);
	if
	:: isQuiet(i) && next != 0 -> r[i].open = 1; r[i].holder = i+1; askWhoFollows(i)
	:: else
	fi
}

inline passOn(l)
{
	h = 0;
	for (k : 0 .. N-1) { if :: h == 0 && members(l, k) && waits(k) -> h = k+1 :: else fi };
	if
#ifdef BREAK_TWO
	:: st[l] != HELD
#else
	:: st[l] != HELD || r[l].holder != 0
#endif
	:: st[l] == HELD && r[l].holder == 0 && h == 0 -> if :: !isAsking(l) -> end(l) :: else fi
#ifdef BREAK_NOLEAD
	:: else ->
#else
	:: st[l] == HELD && r[l].holder == 0 && h != 0 && TTL - valid[l] > LEAD -> askWhoFollows(l)
	:: else ->
#endif
		assert(r[l].lost <= LEAD+1);	/* nobody gets the lock later than that after it was lost */
		r[l].blind = (r[l].lost != 0);
		r[l].holder = h; r[l].sure = 0; r[l].after = 0;
#ifndef BREAK_NOTSURE
		if :: r[l].timer == 0 -> r[l].timer = LEAD+2 :: else fi;
#endif
#ifdef TOKENS
		enter(h-1, r[l].tokens[0], l);
		for (k : 1 .. N-1) { r[l].tokens[k-1] = r[l].tokens[k] };
		r[l].tokens[N-1] = 0; r[l].n--;
#else
		enter(h-1, 0, l);
#endif
#ifdef BREAK_OWNTTL
		valid[h-1] = TTL;
#else
		valid[h-1] = valid[l];
#endif
		followers(l);
		if :: next != 0 -> askWhoFollows(l) :: else fi
	fi
}

inline follow(c, left)	/* who has left was in the local handover of c */
{
	if :: r[c].holder == left+1 -> r[c].holder = 0; r[c].blind = 0 :: else fi;
	passOn(c)
}

inline dissolve(l)
{
	r[l].over = 1;
	for (f : 0 .. N-1) {
		if
		:: members(l, f) && waits(f) ->
			localHandoverOf[f] = 0;
#ifndef BREAK_LEFT
			if
			:: (st[l] == HELD || st[l] == LEAVING) && !r[l].barred -> asked[f] = 1; r[l].back = r[l].back | (1 << f)
			:: else -> standAgain(f)
			fi
#endif
		:: else
		fi
	};
#ifdef TOKENS
	for (f : 0 .. N-1) { r[l].tokens[f] = 0 };
	r[l].n = 0;
#endif
	if :: r[l].back != 0 -> lookBy(process(l), TTL+1); askWhoFollows(l) :: else fi;
	passOn(l)
}

inline forget(i) { st[i] = GONE; valid[i] = 0; localHandoverOf[i] = 0 }

inline tooLate()	/* A lease ends. Others may pass those who do not stand in the line just then. */
{
	for (f : 0 .. N-1) { if :: waits(f) && (!among(f, queue) || asked[f]) -> pardon[f] = 1 :: else fi }
}

inline lose(l)		/* the first of a local handover, or one who has it alone */
{
	st[l] = LOST; valid[l] = 0;
	if
	:: r[l].open ->
		tooLate();
		dissolve(l);
		if
		:: r[l].left && r[l].holder == 0 ->	/* endLeft */
#ifndef BREAK_KEPT
			end(l)
#else
			st[l] = GONE
#endif
		:: else
		fi;
		for (f : 0 .. N-1) { if :: members(l, f) -> st[f] = LOST; valid[f] = 0 :: else fi };
		r[l].holder = 0; r[l].blind = 0
	:: else
	fi
}

inline loseOne(i)	/* another, whose lease has ended */
{
	x = localHandoverOf[i]-1;
	st[i] = LOST; dissolve(x); follow(x, i)
}

inline placeKnown(i, stands)
{
	if
	:: st[i] == LEAVING -> cleanUp(i)
	:: waits(i) && (!(stands) || doubt[i]) -> standAgain(i)
	:: else
	fi
}

inline heardWhoFollows(l)	/* ok: Redis has answered */
{
#ifndef BREAK_ANSWERTIME
	v = (r[l].mine && TTL > r[l].age -> TTL - r[l].age : 0);
#else
	v = (r[l].mine -> TTL : 0);
#endif
	rest = r[l].next; seen = r[l].places; count = r[l].taken; some = r[l].mine;
	r[l].ph = 0; r[l].next = 0; r[l].places = 0; r[l].taken = 0; r[l].mine = 0; r[l].age = 0;
	for (q : 0 .. N-1) {
		if
		:: among(q, rest) ->
			asked[q] = 0;
			if
			:: count > 0 && waits(q) ->
				localHandoverOf[q] = l+1; doubt[q] = 0;
#ifdef TOKENS
				r[l].tokens[r[l].n] = r[l].token + 1 - count; r[l].n++
#endif
			:: else -> placeKnown(q, ok)
			fi;
			if :: count > 0 -> count-- :: else fi
		:: among(q, seen) -> asked[q] = 0; placeKnown(q, some)
		:: else
		fi
	};
#ifdef TOKENS
	r[l].token = 0;
#endif
	if
	:: st[l] == HELD && ok && !some -> lose(l)
	:: else ->
		if
		:: st[l] == HELD && ok ->
			if :: v > valid[l] -> valid[l] = v :: else fi;
			if :: r[l].holder != 0 && v > valid[r[l].holder-1] -> valid[r[l].holder-1] = v :: else fi;
			if
			:: r[l].after -> r[l].sure = 1
			:: !r[l].after && !r[l].sure && r[l].timer == 0 -> r[l].timer = LEAD+2
			:: else
			fi
		:: st[l] == HELD && !ok -> r[l].barred = 1
		:: else
		fi;
		if :: st[l] != HELD || !ok || r[l].over -> dissolve(l) :: else -> passOn(l) fi
	fi;
	if :: st[l] == LEAVING -> cleanUp(l) :: else fi	/* which was waiting for this answer */
}

inline again(l, then)	/* it is asked once more, or given up */
{
	r[l].mine = 0; r[l].taken = 0;
#ifdef TOKENS
	r[l].token = 0;
#endif
	if
	:: st[l] == HELD && valid[l] > 0 ->
#ifndef BREAK_FORGET	/* they may have been taken out */
		r[l].places = r[l].places | r[l].next; r[l].next = 0;
#endif
		r[l].ph = then; r[l].age = 0; r[l].after = 1
	:: else -> tooLate(); ok = 0; heardWhoFollows(l)
	fi
}

inline lookAt(l)
{
	r[l].timer = 0;
	if :: st[l] == HELD && r[l].holder != 0 && !r[l].sure -> askWhoFollows(l) :: else fi
}

inline unlock(i)
{
	if
	:: localHandoverOf[i] != 0 -> x = localHandoverOf[i]-1; forget(i); follow(x, i);
#ifdef BREAK_RELEASE	/* whoever unlocks gives the key back */
		stray[x] = 1
#endif
	:: localHandoverOf[i] == 0 && r[i].open ->
		some = isAsking(i);
		for (k : 0 .. N-1) { if :: members(i, k) -> some = 1 :: else fi };
		if
		:: some -> r[i].left = 1; follow(i, i)
		:: else -> end(i)
		fi
	:: localHandoverOf[i] == 0 && !r[i].open -> end(i)
	fi
}

inline unlockLost(i)
{
	if
	:: localHandoverOf[i] != 0 ->
		x = localHandoverOf[i]-1; forget(i);
		if :: st[x] == LOST -> end(x) :: else fi	/* EndLostLocalHandover */
	:: else -> end(i)
	fi
}

inline abandon(i)
{
	if
	:: localHandoverOf[i] != 0 -> x = localHandoverOf[i]-1; forget(i); passOn(x)
	:: else -> end(i)
	fi
}

inline answered(i)
{
	x = op[i]; ok = rheld[i]; some = radded[i]; v = (rlease[i] > age[i] -> rlease[i] - age[i] : 0);
#ifdef TOKENS
	k = rtoken[i];
#endif
	seen = rlease[i];
	clear(i);
	if
	:: x == REL ->
		forget(i);
		if :: key == 0 -> lookBy(process(i), 1) :: else fi
	:: x != REL && st[i] == LEAVING ->
		end(i);
		if :: looking[process(i)] == 0 -> looking[process(i)] = 1 :: else fi	/* tend */
	:: x != REL && waits(i) && ok -> doubt[i] = 0;
#ifdef TOKENS
		rest = k;
#endif
		if :: v > 0 -> hold(i, rest) :: else -> send(i, JOIN) fi
	:: x != REL && waits(i) && !ok ->
		lookBy(process(i), seen+1);
		if :: doubt[i] -> doubt[i] = 0; send(i, JOIN) :: else fi;
		if
		:: x == LOOK && some ->		/* rejoin */
			for (f : 0 .. N-1) {
				if
				:: f != i && inLine(f) && process(f) == process(i) -> standAgain(f)
				:: else
				fi
			}
		:: else
		fi
	:: else
	fi
}

inline told(i)		/* the message that it holds the lock */
{
	v = (TTL > ga[i] -> TTL - ga[i] : 0);
	gm[i] = 0; ga[i] = 0;
#ifdef TOKENS
	rest = gtoken[i]; gtoken[i] = 0;
#endif
	if
	:: inLine(i) && v > 0 -> hold(i, rest)
	:: inLine(i) && v == 0 -> standAgain(i)		/* confirm */
#ifndef BREAK_OLDGRANT
	:: waits(i) && localHandoverOf[i] != 0		/* a stale grant, in onGrant */
#else
	:: waits(i) && localHandoverOf[i] != 0 -> stray[i] = 1
#endif
	:: !waits(i) && (localHandoverOf[i] != 0 || st[i] == LOST || st[i] == GONE) -> stray[i] = 1
	:: else
	fi
}

/* --- time --- */

#define older(t)	if :: t < TTL -> t++ :: else fi
#define sooner(t)	if :: t > 1 -> t-- :: else fi

inline time()
{
	if
	:: pttl > 0 ->
		pttl--;
		if
		:: pttl == 0 -> tooLate();
			if :: shaken && key != 0 && key <= N -> r[key-1].lost = 1 :: else fi
		:: else
		fi;
		if :: pttl == 0 -> key = 0 :: else fi
	:: else
	fi;
#ifdef FAILOVER
	if
	:: rpttl > 0 -> rpttl--; if :: rpttl == 0 -> rkey = 0 :: else fi
	:: else
	fi;
#endif
	for (q : 0 .. N-1) {
		if :: valid[q] > 0 -> valid[q]-- :: else fi;
		if :: gm[q] -> older(ga[q]) :: else fi;
		if :: ph[q] != 0 && op[q] != REL && (ph[q] == SENT || rheld[q]) -> older(age[q]) :: else fi;
		if :: r[q].ph != 0 -> older(r[q].age) :: else fi;
		sooner(r[q].timer);
		if :: r[q].lost != 0 && r[q].lost < LEAD+2 -> r[q].lost++ :: else fi;
#ifdef PROMPT
		if :: r[q].blind -> r[q].blind++ :: else fi;
		assert(r[q].blind <= LEAD+2);	/* the holder is told */
#endif
	};
	sooner(looking[0]); sooner(looking[1])
}

#define looks(i)	(looking[process(i)] == 1 && inLine(i) && isQuiet(i) && first(i))
#define first(i)	(((i) < 1 || !mate(i, 0)) && ((i) < 2 || !mate(i, 1)) && ((i) < 3 || !mate(i, 2)))
#define mate(i, j)	(process(i) == process(j) && inLine(j))
#define ends(i)		(st[i] == HELD && valid[i] == 0)

#ifdef PROMPT
#define still(i)	(ph[i] == 0 && !gm[i] && !stray[i] && r[i].ph == 0 && r[i].timer != 1 && !ends(i) && !looks(i))
#if N == 4
#define due	(still(0) && still(1) && still(2) && still(3))
#else
#define due	(still(0) && still(1) && still(2))
#endif
#else
#define due	1
#endif

/* --- what holds after every step --- */

inline check()
{
	seen = 0; some = 0;
	for (q : 0 .. N-1) {
		h = (localHandoverOf[q] != 0 -> localHandoverOf[q]-1 : q);
		/* A holder has the key in Redis for as long as it believes, unless a fault took it away. */
		assert(!has(q) || r[h].lost || (key == h+1 && (pttl >= valid[q] || shaken)));
		/* Of one local handover nobody has it beside another. */
		assert(!has(q) || !among(h, seen));
		if :: has(q) -> seen = seen | (1 << h) :: else fi;
		if :: st[q] != GONE || ph[q] != 0 || gm[q] || stray[q] || r[q].ph != 0 -> some = 1 :: else fi;
		/* What cannot be read any more */
		if
		:: st[q] == GONE || st[q] == DEAD ->
			doubt[q] = 0;
			if
			:: r[q].ph == 0 ->
				r[q].open = 0; r[q].over = 0; r[q].barred = 0; r[q].sure = 0; r[q].left = 0; r[q].holder = 0; r[q].timer = 0;
				r[q].after = 0; r[q].lost = 0; r[q].blind = 0
			:: else
			fi
		:: else
		fi
	};
	stop = 0; ok = 0;	/* does anybody stand in the line? */
	for (q : 0 .. N-1) {
		if :: inLine(q) && process(q) == A -> stop = 1 :: inLine(q) && process(q) == B -> ok = 1 :: else fi
	};
	if :: !stop -> looking[A] = 0 :: else fi;
	if :: !ok -> looking[B] = 0 :: else fi;
	/* Once all is over, nothing is left. */
	assert(some || key == 0 || key == FOREIGN || crashes < CRASHES || shaken);
	seen = 0; some = 0; stop = 0; ok = 0; h = 0; x = 0; v = 0; k = 0; rest = 0; next = 0; count = 0; room = 0
}

/* --- who acts --- */

proctype User(byte i)
{
endless:	do
	:: d_step { has(i) -> printf("%d: Unlock\n", i); unlock(i); check() }
#if CANCELS > 0
	:: d_step { waits(i) && cancels > 0 -> printf("%d: its context ends\n", i); cancels--; abandon(i); check() }
#endif
	:: d_step { st[i] == LOST -> printf("%d: Unlock of what it has lost\n", i); unlockLost(i); check() }
	od
}

/* The messages and timers of a caller. */
proctype Wire(byte i)
{
endless:	do
	:: d_step { ph[i] == SENT && ahead[i] == 0 && !stray[i] -> printf("Redis runs %d (1 join, 2 look, 3 release) of %d\n", op[i], i);
			if :: op[i] == REL -> release(i) :: else -> acquire(i) fi;
			ph[i] = DONE; sent(i);
			if :: !rheld[i] -> age[i] = 0 :: else fi;
			if :: st[i] == DEAD -> clear(i) :: else fi;
			check() }
	:: d_step { ph[i] == DONE -> printf("%d: the answer of %d arrives, held %d\n", i, op[i], rheld[i]); answered(i); check() }
	:: d_step { gm[i] -> printf("%d: is told that it has the lock\n", i); told(i); check() }
	:: d_step { stray[i] -> printf("Redis runs the giving back of a grant of %d\n", i); stray[i] = 0; if :: key == i+1 -> handover(0) :: else fi; check() }
	:: d_step { looks(i) -> printf("%d: looks after the line\n", i); looking[process(i)] = 0; send(i, LOOK); check() }
	:: d_step { ends(i) -> printf("%d: its lease has ended\n", i);
			if :: localHandoverOf[i] != 0 -> loseOne(i) :: else -> lose(i) fi; check() }

	:: d_step { r[i].ph == SENT -> printf("Redis tells %d who follows, of %d, and puts back %d\n", i, r[i].next, r[i].places);
			localHandover(i, r[i].next, r[i].places, 0);
			r[i].mine = ok; r[i].taken = count; r[i].ph = DONE;
#ifdef TOKENS
#ifndef BREAK_COUNTON
			r[i].token = (count -> fence : 0);
#else
			r[i].token = (count -> fence + count : 0);
#endif
#endif
			check() }
	:: d_step { r[i].ph == DONE -> printf("%d: hears that %d follow, theirs %d\n", i, r[i].taken, r[i].mine); ok = 1; heardWhoFollows(i); check() }
	:: d_step { r[i].timer == 1 -> printf("%d: looks at the local handover\n", i); lookAt(i); check() }
#if REFUSALS > 0
	:: d_step { r[i].ph == SENT && refusals > 0 -> printf("Redis refuses to tell %d who follows\n", i); refusals--; ok = 0; heardWhoFollows(i); check() }
#endif
#if ENDS > 0
	:: d_step { r[i].open && st[i] == HELD && !r[i].over && ends > 0 -> printf("%d: the local handover is dissolved\n", i); ends--; dissolve(i); check() }
#endif
#if LOSSES > 0
	:: d_step { ph[i] != 0 && losses > 0 && st[i] != DEAD -> printf("%d: %d or its answer is lost\n", i, op[i]);
			losses--; pardon[i] = 1; sent(i); x = op[i]; clear(i); send(i, x); check() }
	:: d_step { gm[i] && losses > 0 -> printf("%d: a message is lost\n", i); losses--; gm[i] = 0; ga[i] = 0; check() }
	:: d_step { (r[i].ph == SENT || r[i].ph == DONE) && losses > 0 -> printf("%d: who follows, or the answer, is lost\n", i); losses--; again(i, SENT); check() }
#endif
#if COPIES > 0
	:: d_step { r[i].ph == SENT && copies > 0 && copy == 0 -> printf("%d: waits no longer for who follows\n", i);
			copies--; copy = i+1; cnext = r[i].next; cplaces = r[i].places; again(i, STALLED); check() }
	:: d_step { r[i].ph == STALLED && (copy == 0 || late) -> printf("%d: asks again\n", i); r[i].ph = SENT; check() }
#endif
	od
}

#if COPIES > 0
proctype Copy()
{
endless:	do
	:: d_step { copy != 0 && !late -> printf("what %d has asked would come too late now\n", copy-1); late = 1; check() }
	:: d_step { copy != 0 -> printf("Redis hears what %d has asked, of %d and %d, late %d\n", copy-1, cnext, cplaces, late);
#ifndef BREAK_LATE
			x = copy-1; localHandover(x, cnext, cplaces, late);
#else
			x = copy-1; localHandover(x, cnext, cplaces, 0);
#endif
			copy = 0; cnext = 0; cplaces = 0; late = 0; check() }
	od
}
#endif

proctype Clock()
{
endless:	do
#ifdef TICKS
	:: d_step { due && ticks > 0 -> printf("tick\n"); ticks--; time(); check() }
#else
	:: d_step { due -> printf("tick\n"); time(); check() }
#endif
	od
}

inline takenAway()	/* a fault takes the key from who has it */
{
	tooLate();
	if :: key != 0 && key <= N -> r[key-1].lost = 1 :: else fi;
	key = 0; pttl = 0
}

#if DELETES > 0
proctype Foreigner()
{
endless:	do
	:: d_step { deletes > 0 && key != 0 -> printf("a foreign program deletes the key\n"); deletes--; takenAway(); check() }
	:: d_step { sets > 0 && deletes < DELETES && key == 0 -> printf("a foreign program sets the key\n"); sets--; key = FOREIGN; pttl = TTL; check() }
	:: d_step { key == FOREIGN -> printf("the foreign program deletes it again\n"); takenAway(); check() }
	od
}
#endif

#if FLUSHES > 0
proctype Flush()
{
endless:	do
	:: d_step { flushes > 0 -> printf("Redis loses everything\n"); flushes--; takenAway(); queue = 0;
			for (q : 0 .. N-1) { pardon[q] = 1 }; check() }
	od
}
#endif

#ifdef FAILOVER
proctype Replica()
{
endless:	do
	:: d_step { fails == 2 -> printf("the replica stays behind\n"); fails--; rkey = key; rpttl = pttl; rqueue = queue; check() }
	:: d_step { fails == 1 -> printf("the replica takes over\n"); fails--;
			if :: rkey != key -> takenAway() :: else fi;
			key = rkey; pttl = rpttl; queue = rqueue; rkey = 0; rpttl = 0; rqueue = 0;
			for (q : 0 .. N-1) { pardon[q] = 1 }; check() }
	od
}
#endif

#if CRASHES > 0
proctype Crash()
{
	byte m;
endless:	do
	:: d_step { crashes > 0 -> printf("process A dies\n"); crashes--;
			for (q : 0 .. N-1) {
				if
				:: process(q) == A ->
					st[q] = DEAD; valid[q] = 0; localHandoverOf[q] = 0; gm[q] = 0; ga[q] = 0; stray[q] = 0; asked[q] = 0; r[q].timer = 0; r[q].back = 0;
					if :: ph[q] == DONE -> clear(q) :: else fi;
					if :: r[q].ph == DONE || r[q].ph == STALLED -> r[q].ph = 0; r[q].mine = 0; r[q].taken = 0; r[q].next = 0; r[q].places = 0; r[q].age = 0 :: else fi
				:: else
				fi
			};
			check() }
	od
}
#endif

init {
	byte i;
	atomic {
		key = 1; pttl = TTL; gm[0] = 1; queue = ((1 << N) - 1) & ~1;
		looking[A] = TTL+1; looking[B] = TTL+1;
#ifdef TOKENS
		fence = 1; gtoken[0] = 1;
#endif
#ifdef AWAY
		queue = queue & ~(1 << AWAY); pardon[AWAY] = 1; send(AWAY, JOIN);
#endif
		for (i : 0 .. N-1) { run User(i); run Wire(i) };
		i = 0;
		run Clock();
#if COPIES > 0
		run Copy();
#endif
#if DELETES > 0
		run Foreigner();
#endif
#if FLUSHES > 0
		run Flush();
#endif
#ifdef FAILOVER
		run Replica();
#endif
#if CRASHES > 0
		run Crash();
#endif
	}
}

#ifdef LIVE
#if N == 4
#define someoneWaits	(waits(0) || waits(1) || waits(2) || waits(3))
#else
#define someoneWaits	(waits(0) || waits(1) || waits(2))
#endif
ltl forever { <>[] !someoneWaits }
#endif
