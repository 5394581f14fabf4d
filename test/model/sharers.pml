/*
 * Readers, writers and holders of permits in one line, for Spin. docs/model.md says what
 * is modelled, what is left out, and what is checked.
 *
 * One key on one server; each lock is one acquisition by a manager of its own. Inlines carry
 * the names of what they mirror in sharing.lua, acquire.lua, release.lua and handover.lua.
 *
 * Options, by -D:
 *   N=3            locks, at most four
 *   K0=R ...       what each wants: W to write, R to read, P one permit, PP two
 *   T0=1 ...       its lease, in ticks; a tick may come at any time
 *   LIMIT=2        permits that there are
 *   CANCELS=0      waiters that may leave
 *   CRASHES=0      processes that die
 *   LOSSES=0       requests, replies and messages that are lost
 *   GHOSTS=0       requests that arrive after the library has given up on them
 *   RENEW          holders extend their leases
 *   NOGRANTS       no message ever arrives
 *   PROMPT         a tick comes only when nothing is under way and no timer is due; then
 *                  the model checks how long the first waiter waits for a lock that it could have
 *   LIVE           nobody waits forever, as an LTL formula
 *   BREAK_...      deliberate errors
 */

#ifndef N
#define N 3
#endif
#ifndef LIMIT
#define LIMIT 2
#endif
#ifndef CANCELS
#define CANCELS 0
#endif
#ifndef CRASHES
#define CRASHES 0
#endif
#ifndef LOSSES
#define LOSSES 0
#endif
#ifndef GHOSTS
#define GHOSTS 0
#endif
#ifndef PATIENCE
#define PATIENCE 1	/* ticks that the death of a waiter may cost those behind it */
#endif

#define W	0
#define R	1
#define P	2
#define PP	3

#ifndef K0
#define K0 R
#endif
#ifndef K1
#define K1 W
#endif
#ifndef K2
#define K2 R
#endif
#ifndef K3
#define K3 W
#endif
#ifndef T0
#define T0 1
#endif
#ifndef T1
#define T1 1
#endif
#ifndef T2
#define T2 1
#endif
#ifndef T3
#define T3 1
#endif

#define kind(i)		((i) == 0 -> K0 : ((i) == 1 -> K1 : ((i) == 2 -> K2 : K3)))
#define ttl(i)		((i) == 0 -> T0 : ((i) == 1 -> T1 : ((i) == 2 -> T2 : T3)))
#define weight(i)	(kind(i) == PP -> 2 : 1)
#define shares(i)	(kind(i) != W)

/* --- Redis --- */

/* What the lock key holds: nothing, the value of lock i as i+1, or the id of a phase. */
#define READERS		(N+1)
#define PERMITS		(N+2)
#define phase(i)	(kind(i) == R -> READERS : PERMITS)

byte key;
byte pttl;		/* ticks left of it; a phase may last a little longer than that */
bit  known;		/* the set of the sharers is of the phase that the key is in */
byte sh[N];		/* in the set: 0: not there; 1: its lease is over; else ticks left, plus 1 */
byte taken;		/* the weights, as the set has them */
byte sc[N];		/* score in the queue, 0: not in it */
byte clk;		/* the last score given out */
bit  slip;		/* the key went without a release: a newcomer may slip in */
bit  heard[N];		/* a connection counts as a receiver for the manager */

/* --- the library --- */

#define IDLE	0
#define WAITING	1
#define HELD	2
#define LEAVING	3
#define GONE	4
#define DEAD	5

byte st[N];
byte valid[N];		/* ticks until ValidUntil */
byte lscore[N];		/* its place, as the library knows it */
byte look[N];		/* 0: no timer; 1: it is due; else in how many ticks, plus 1 */

/* --- the network: one request for each lock, and one that was given up on --- */

#define NONE	0
#define CLAIM	1	/* SET NX */
#define TRY	2	/* acquire.lua, try */
#define JOIN	3	/* acquire.lua, join */
#define REL	4	/* release.lua */

#define SENT	1
#define DONE	2	/* the reply is under way */

byte op[N], ph[N], age[N];
bit  rheld[N];
byte rlease[N], rlook[N];
byte gm[N], ga[N];	/* a message that the lock is held, and its age */
byte late, lateop, latescore;	/* the lock plus 1 */
#ifdef RENEW
byte eph[N], eage[N], elease[N];
#endif

byte cancels = CANCELS, losses = LOSSES, ghosts = GHOSTS, crashes = CRASHES;
byte idle;		/* for how many ticks the first in the line could have had the key */
bit  bereft;		/* a process died that stood in the line */

/* Scratch, dead between steps. */
hidden byte q, h, who, x, v, cur, last, hx, s, c, longest;
hidden byte stands, some, quits, released, ok, behind, direct;
hidden byte todo, did;	/* what a script has to do next: */
#define HANDOVER	1
#define SERVE		2

#define waits(i)	(st[i] == WAITING)
#define holds(i)	(st[i] == HELD && valid[i] > 0)

/* --- Redis: sharing.lua. `cur` is the phase that the key is in, a lock plus 1 that has it alone, or 0 --- */

inline settle()
{
	cur = key;
	if
	:: key > N && known ->
		for (q : 0 .. N-1) {
			if
#ifdef BREAK_DEADSTAY
			:: 0 -> skip
#else
			:: sh[q] == 1 -> sh[q] = 0; taken = taken - weight(q)
#endif
			:: else
			fi
		}
		if :: taken == 0 -> cur = 0 :: else fi
	:: else
	fi
}

#ifdef BREAK_OVERFULL
#define room(i)		(taken < LIMIT)
#else
#define room(i)		(taken + weight(i) <= LIMIT)
#endif
#define fits(i)		(shares(i) && (cur == 0 || (cur == phase(i) && (kind(i) == R || room(i)))))

inline longestLease()
{
	longest = 0;
	for (q : 0 .. N-1) {
		if :: sh[q] > longest + 1 -> longest = sh[q] - 1 :: else fi
	}
}

/* Nobody is passed who came sooner and can be told. */
inline inOrder(i)
{
	for (q : 0 .. N-1) {
		assert(q == i || sc[q] == 0 || !heard[q] || (sc[i] != 0 && sc[i] < sc[q]))
	}
}

inline forget()
{
	for (q : 0 .. N-1) { sh[q] = 0 };
	taken = 0; known = 0
}

inline admit(i)
{
	inOrder(i);
	if
	:: cur == 0 ->
		forget();
		cur = phase(i); key = cur; known = 1; pttl = ttl(i)
	:: else
	fi;
#ifndef BREAK_TWICE
	assert(sh[i] == 0);
#endif
	taken = taken + weight(i);
	sh[i] = ttl(i) + 1;
#ifndef BREAK_SHORTKEY
	if :: pttl < ttl(i) -> pttl = ttl(i) :: else fi;
#endif
	slip = 0
}

inline alone(i)		/* SET, by a script */
{
	inOrder(i);
	key = i+1; pttl = ttl(i); known = 0; slip = 0
}

inline publish(i)
{
#ifndef NOGRANTS
	if :: st[i] != DEAD -> gm[i] = 1; ga[i] = 0 :: else fi
#else
	skip
#endif
}

inline after(score)	/* x: who stands next in the line, plus 1 */
{
	x = 0;
	for (q : 0 .. N-1) {
		if :: sc[q] > score && (x == 0 || sc[q] < sc[x-1]) -> x = q+1 :: else fi
	}
}

inline skipped(score)	/* those leave the line who were passed over */
{
	for (q : 0 .. N-1) {
		if :: sc[q] < score -> sc[q] = 0 :: else fi
	}
}

/* asks: the lock that asks, plus 1, which is told by the reply */
inline serve(asks)
{
	last = 0; stands = 0; some = 0;
	after(0);
	do
	:: x == 0 -> break
	:: x != 0 && !heard[x-1] && x != asks -> last = sc[x-1]; after(last)
	:: x != 0 && (heard[x-1] || x == asks) && fits(x-1) ->
		last = sc[x-1];
		admit(x-1);
		some = 1;
		skipped(last);
		sc[x-1] = 0;
		publish(x-1);
		after(last)
	:: x != 0 && (heard[x-1] || x == asks) && !fits(x-1) ->
		stands = 1;
#ifdef BREAK_WALKON	/* whoever fits is let in, also past who does not */
		last = sc[x-1]; after(last)
#else
		do	/* the next who fits is to look whether this one lives */
		:: x != 0 && (!heard[x-1] || !fits(x-1)) -> last = sc[x-1]; after(last)
		:: else -> break
		od;
#ifndef BREAK_NOWORD
		if :: x != 0 && some && waits(x-1) -> look[x-1] = 1 :: else fi;
#endif
		break
#endif
	od
}

/* handover.lua: the key is free. hx: somebody has it now */
inline handover(asks)
{
	hx = 0;
	after(0);
	do
	:: x != 0 && !heard[x-1] && x != asks -> last = sc[x-1]; after(last)
	:: else -> break
	od;
	if
	:: x == 0
	:: x != 0 && shares(x-1) -> hx = 1; cur = 0; taken = 0; todo = SERVE
	:: else ->
		hx = 1; c = x-1;
		alone(c);
		skipped(sc[c]);
		sc[c] = 0;
		if :: x != asks -> publish(c) :: else fi
	fi
}

inline found(i)		/* rheld: the lock finds itself a holder */
{
	if
	:: shares(i) && key == phase(i) && known && sh[i] > 1 -> rheld[i] = 1; rlease[i] = sh[i]-1
	:: !shares(i) && key == i+1 -> rheld[i] = 1; rlease[i] = pttl
	:: else -> rheld[i] = 0
	fi
}

/* acquire.lua, up to where others are let in */
inline acquire(i, join, score)
{
	rlease[i] = 0; rlook[i] = 0;
	settle();
	found(i);
	after(0);
	direct = !rheld[i] && (cur == 0 || fits(i));
#ifndef BREAK_JUMP		/* readers join readers whoever waits */
	direct = direct && x == 0;
#endif
#ifdef BREAK_TWICE		/* any caller is let in, though it may be in already */
	direct = direct || (shares(i) && x == 0 && fits(i));
#endif
	if
	:: direct
	:: !direct && rheld[i] -> sc[i] = 0
	:: else ->
		if
		:: join && sc[i] == 0 && score != 0 -> sc[i] = score
		:: join && sc[i] == 0 && score == 0 ->
			for (q : 0 .. N-1) {	/* the last of them */
				if :: sc[q] != 0 && sc[q] == clk && cur != 0 && !fits(i) && ttl(q) <= ttl(i) -> behind = 1 :: else fi
			};
			clk++; sc[i] = clk
		:: else
		fi;
		who = (join -> i+1 : 0);
		if
		:: behind
		:: !behind && cur == 0 -> todo = HANDOVER
		:: !behind && cur > N && known && (join || fits(i)) -> todo = SERVE
		:: else
		fi
	fi
}

/* the rest of it. todo is what was done */
inline acquired(i, join)
{
	if
	:: direct || (todo == HANDOVER && !hx) || (todo == SERVE && !join && !hx && !stands && fits(i)) ->
		if :: shares(i) -> admit(i) :: else -> alone(i) fi
	:: else
	fi;
	found(i);
	if :: rheld[i] -> sc[i] = 0 :: else fi;
	if
	:: !rheld[i] && behind -> rlook[i] = 2		/* the waiter asks soon for what it has to know */
	:: !rheld[i] && !behind && join ->
		/* When to look: as the first lease ends, or one that may begin since. */
		v = pttl;
		for (q : 0 .. N-1) {
#ifndef BREAK_LONGEST
			if :: key > N && known && sh[q] > 1 && sh[q]-1 < v -> v = sh[q]-1 :: else fi;
#endif
#ifndef BREAK_NOSHORTEST
			if :: sc[q] != 0 && ttl(q) < v -> v = ttl(q) :: else fi
#endif
		};
#ifndef BREAK_NOAGAIN
		if :: fits(i) && v > 1 -> v = 1 :: else fi;
#endif
		rlook[i] = v+1
	:: else
	fi
}

/* release.lua, up to where others are let in */
inline release(i)
{
	quits = (sc[i] != 0); sc[i] = 0; released = 0;
	if
	:: key > N ->
		settle();
		if
		:: shares(i) && cur == phase(i) && known && sh[i] != 0 ->
			released = 1; sh[i] = 0; taken = taken - weight(i);
			longestLease();
			if :: longest > 0 && pttl > longest -> pttl = longest :: else fi
		:: else
		fi;
		if
		:: released && taken == 0 -> forget(); todo = HANDOVER
		:: released && taken != 0 -> todo = SERVE
#ifndef BREAK_SILENTLEAVE	/* who leaves the line lets nobody in */
		:: !released && quits -> todo = SERVE
#endif
		:: else
		fi
	:: key == i+1 -> todo = HANDOVER
	:: else
	fi
}

/* Redis runs a request of lock i. */
inline exec(i, o, score)
{
	rheld[i] = 0; direct = 0; behind = 0; who = 0; todo = 0; hx = 0; stands = 0;
	if
	:: o == CLAIM && key == 0 ->
		after(0);
		assert(x == 0 || slip);		/* no newcomer passes the line, unless a lease has ended */
		key = i+1; pttl = ttl(i); known = 0; slip = 0;
		rheld[i] = 1; rlease[i] = pttl
	:: o == TRY || o == JOIN -> acquire(i, (o == JOIN), score)
	:: o == REL -> release(i)
	:: else
	fi;
	did = todo;
	if :: todo == HANDOVER -> handover(who) :: else fi;
	if :: todo == SERVE -> serve(who) :: else fi;
	todo = did;
	if
	:: o == TRY || o == JOIN -> acquired(i, (o == JOIN))
	:: o == REL && todo == HANDOVER && !hx -> key = 0; pttl = 0; known = 0; after(0); slip = (x != 0)
	:: else
	fi
}

/* --- the library --- */

inline send(i, o) { op[i] = o; ph[i] = SENT; age[i] = 0 }

inline clear(i) { op[i] = 0; ph[i] = 0; age[i] = 0; rheld[i] = 0; rlease[i] = 0; rlook[i] = 0 }

inline leave(i)
{
	st[i] = LEAVING; valid[i] = 0; look[i] = 0;
	if :: ph[i] == 0 -> send(i, REL) :: else fi
}

inline lookBy(i, t)
{
#ifndef BREAK_NOTIMER
	if :: t != 0 && (look[i] == 0 || t < look[i]) -> look[i] = t :: else fi
#else
	skip
#endif
}

inline granted(i)	/* v: ticks that are left */
{
	if
	:: v > 0 -> st[i] = HELD; valid[i] = v; look[i] = 0
	:: else -> leave(i)	/* a bound of the model: the library asks four times */
	fi
}

#ifdef BREAK_REPLYTIME
#define rest(lease, since)	(lease)
#else
#define rest(lease, since)	((lease) > (since) -> (lease) - (since) : 0)
#endif

inline answered(i)
{
	s = op[i]; ok = rheld[i]; c = rlook[i]; v = rest(rlease[i], age[i]);
	clear(i);
	if
	:: s == REL -> st[i] = GONE
	:: s != REL && st[i] == LEAVING -> send(i, REL)
	:: s != REL && waits(i) && ok -> granted(i)
	:: s != REL && waits(i) && !ok && s != JOIN -> send(i, JOIN)
	:: s != REL && waits(i) && !ok && s == JOIN ->
		lookBy(i, c)
	:: else
	fi
}

inline told(i)		/* the message that it holds the lock arrives. ask: the clocks are of no use */
{
	v = rest(ttl(i), ga[i]);
	gm[i] = 0; ga[i] = 0;
	if
	:: waits(i) && v > 0 && !ok -> granted(i)
	:: waits(i) && (v == 0 || ok) -> look[i] = 1
	:: st[i] == GONE && ph[i] == 0 -> send(i, REL)	/* nobody waits for it: releaseUnwantedGrant */
	:: else
	fi
}

inline lost(i)		/* the library learns that there is no answer */
{
	if
	:: op[i] == REL || waits(i) -> s = (op[i] == CLAIM -> TRY : op[i]); clear(i); send(i, s)
	:: else -> clear(i); if :: st[i] == LEAVING -> send(i, REL) :: else fi
	fi
}

/* --- time --- */

inline older(t) { if :: t < 3 -> t++ :: else fi }

inline time()
{
#ifdef PROMPT
	/* The first waiter that can be notified, if it is alive and running leases leave room for it */
	after(0);
	do
	:: x != 0 && !heard[x-1] -> last = sc[x-1]; after(last)
	:: else -> break
	od;
	v = 0;
	for (q : 0 .. N-1) {
		if :: known && sh[q] > 1 -> v = v + weight(q) :: else fi
	};
	if
	:: x != 0 && waits(x-1) && (key == 0 || (known && (v == 0 ||
		(key == phase(x-1) && (kind(x-1) == R || (kind(x-1) > R && v + weight(x-1) <= LIMIT)))))) -> idle++
	:: else -> idle = 0
	fi;
	assert(idle == 0 || bereft);
	assert(idle <= PATIENCE);
#endif
	if
	:: key > N && pttl == 0 -> key = 0; known = 0; slip = 1	/* it has lasted a little longer */
	:: else
	fi;
	if
	:: pttl > 0 ->
		pttl--;
		if :: pttl == 0 && key <= N -> key = 0; slip = 1 :: else fi
	:: else
	fi;
	for (q : 0 .. N-1) {
		if :: sh[q] > 1 -> sh[q]-- :: else fi;
		if :: valid[q] > 0 -> valid[q]-- :: else fi;
		if :: look[q] > 1 -> look[q]-- :: else fi;
		if :: gm[q] -> older(ga[q]) :: else fi;
		if :: (ph[q] == SENT && op[q] != REL) || (ph[q] == DONE && rheld[q]) -> older(age[q]) :: else fi;
#ifdef RENEW
		if :: eph[q] -> older(eage[q]) :: else fi;
#endif
	}
}

#define still(i)	(ph[i] == 0 && !gm[i] && !(waits(i) && look[i] == 1) && !(st[i] == HELD && valid[i] == 0))
#ifdef PROMPT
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
	v = 0; c = 0; s = 0;		/* permits, writers and readers that are believed in */
	for (q : 0 .. N-1) {
		/* A holder's lease, and the key, last as long as the holder believes. */
		assert(!holds(q) || pttl >= valid[q]);
		assert(!holds(q) || shares(q) || key == q+1);
		assert(!holds(q) || !shares(q) || (key == phase(q) && known && sh[q] > valid[q]));
		if
		:: holds(q) && kind(q) == W -> c++
		:: holds(q) && kind(q) == R -> s = 1
		:: holds(q) && kind(q) > R -> v = v + weight(q)
		:: else
		fi;
		if :: st[q] == GONE && ghosts == GHOSTS && !late -> gm[q] = 0; ga[q] = 0 :: else fi;
		if :: st[q] != WAITING -> look[q] = 0 :: else fi;
		if :: st[q] == GONE || st[q] == DEAD -> lscore[q] = 0 :: else fi
	};
	assert(c + s + (v > 0) <= 1);	/* G14: a writer is alone, and modes do not mix */
	assert(v <= LIMIT);		/* G15 */
	v = 0;
	for (q : 0 .. N-1) {
		if :: known && sh[q] > 0 -> v = v + weight(q) :: else fi
	};
	assert(!known || v == taken);	/* the weights are counted to the last */
	if :: !known -> taken = 0; for (q : 0 .. N-1) { sh[q] = 0 } :: else fi;
	v = 0; c = 0; s = 0
}

/* --- who acts --- */

proctype User(byte i)
{
end:	do
	:: d_step { st[i] == IDLE && !shares(i) -> printf("lock %d is called, and claims\n", i); st[i] = WAITING; send(i, CLAIM); check() }
	:: d_step { st[i] == IDLE && shares(i) -> printf("lock %d is called, and tries\n", i); st[i] = WAITING; send(i, TRY); check() }
	:: d_step { st[i] == IDLE -> printf("lock %d is called, and joins\n", i); st[i] = WAITING; send(i, JOIN); check() }
	:: d_step { waits(i) && cancels > 0 -> printf("lock %d: its context ends\n", i); cancels--; leave(i); check() }
	:: d_step { st[i] == HELD -> printf("lock %d: Unlock\n", i); leave(i); check() }
	od
}

/* Carries the requests of a lock. */
proctype Wire(byte i)
{
end:	do
	:: d_step { ph[i] == SENT -> printf("Redis runs %d (1 claim, 2 try, 3 join, 4 release) of lock %d\n", op[i], i);
			exec(i, op[i], lscore[i]);
			if :: op[i] == JOIN && lscore[i] == 0 -> lscore[i] = sc[i] :: else fi;
			ph[i] = DONE;
			if :: !rheld[i] -> age[i] = 0 :: else fi;
			if :: st[i] == DEAD -> clear(i) :: else fi;
			check()
		}
	:: d_step { ph[i] == DONE -> printf("lock %d: the reply of %d arrives, held %d\n", i, op[i], rheld[i]); answered(i); check() }
#if LOSSES > 0
	:: d_step { ph[i] != 0 && losses > 0 && st[i] != DEAD -> printf("lock %d: %d or its reply is lost\n", i, op[i]); losses--; lost(i); check() }
#endif
#if GHOSTS > 0
	:: d_step { ph[i] == SENT && ghosts > 0 && st[i] != DEAD -> printf("lock %d: gives up on %d, which is still under way\n", i, op[i]);
			ghosts--; late = i+1; lateop = op[i]; latescore = lscore[i]; lost(i); check() }
#endif
#if CRASHES > 0
	:: d_step { ph[i] != 0 && st[i] == DEAD -> clear(i); check() }
#endif
	od
}

/* What the subscription brings for a lock. */
proctype Push(byte i)
{
end:	do
	:: d_step { gm[i] -> printf("lock %d: its message arrives\n", i); ok = 0; told(i); check() }
	:: d_step { gm[i] -> printf("lock %d: its message arrives, of unknown age\n", i); ok = 1; told(i); check() }
#if LOSSES > 0
	:: d_step { gm[i] && losses > 0 -> printf("lock %d: its message is lost\n", i); losses--; gm[i] = 0; ga[i] = 0; check() }
#endif
	od
}

proctype Timer(byte i)
{
end:	do
	:: d_step { waits(i) && look[i] == 1 && ph[i] == 0 -> printf("lock %d: looks after the line\n", i); look[i] = 0; send(i, JOIN); check() }
	od
}

#ifdef RENEW
proctype Renewal(byte i)
{
end:	do
	:: d_step { holds(i) && !eph[i] -> eph[i] = SENT; eage[i] = 0 }
	:: d_step { eph[i] == SENT -> printf("Redis extends lock %d\n", i);
			elease[i] = 0;
			settle();
			if
			:: shares(i) && key == phase(i) && known && sh[i] > 1 ->
				sh[i] = ttl(i)+1; elease[i] = ttl(i);
#ifndef BREAK_SHORTKEY
				if :: pttl < ttl(i) -> pttl = ttl(i) :: else fi
#endif
			:: !shares(i) && key == i+1 -> pttl = ttl(i); elease[i] = pttl
			:: else
			fi;
			eph[i] = (st[i] == DEAD -> 0 : DONE);
			check()
		}
	:: d_step { eph[i] == DONE -> printf("lock %d: the reply of extend arrives\n", i);
			v = rest(elease[i], eage[i]);
			if :: holds(i) && v > valid[i] -> valid[i] = v :: else fi;
			eph[i] = 0; eage[i] = 0; elease[i] = 0;
			check()
		}
	od
}
#endif

#if GHOSTS > 0
proctype Late()
{
	byte i, o, a, b;
end:	do
	:: d_step { late != 0 -> i = late-1; printf("Redis runs the late %d of lock %d\n", lateop, i);
			o = rheld[i]; a = rlease[i]; b = rlook[i];	/* of the reply that is under way */
			exec(i, lateop, latescore);
			rheld[i] = o; rlease[i] = a; rlook[i] = b;
			late = 0; lateop = 0; latescore = 0; i = 0; o = 0; a = 0; b = 0;
			check()
		}
	od
}
#endif

proctype Clock()
{
end:	do
	:: d_step { due -> printf("tick\n"); time(); check() }
	:: d_step { key > N && pttl == 0 -> printf("the key of a phase ends\n"); key = 0; known = 0; after(0); slip = (x != 0); check() }
	od
}

#if CRASHES > 0
proctype Faults()
{
	byte i;
	do
	:: atomic { crashes > 0 ->
		do :: i < N-1 -> i++ :: break od;
		d_step { st[i] != DEAD -> printf("the process of lock %d dies\n", i); crashes--;
			if :: sc[i] != 0 || (ph[i] != 0 && op[i] != REL) -> bereft = 1 :: else fi;
			st[i] = DEAD; valid[i] = 0; gm[i] = 0; ga[i] = 0;
			if :: ph[i] == DONE -> clear(i) :: else fi;
			i = 0; check() } }
	:: break
	od
}

proctype Connections()
{
end:	do
	:: d_step { st[0] == DEAD && heard[0] -> heard[0] = 0 }
	:: d_step { st[1] == DEAD && heard[1] -> heard[1] = 0 }
	:: d_step { st[2] == DEAD && heard[2] -> heard[2] = 0 }
#if N == 4
	:: d_step { st[3] == DEAD && heard[3] -> heard[3] = 0 }
#endif
	od
}
#endif

init {
	byte i;
	atomic {
		for (i : 0 .. N-1) {
			heard[i] = 1;
			run User(i); run Wire(i); run Timer(i);
#ifndef NOGRANTS
			run Push(i);
#endif
#ifdef RENEW
			run Renewal(i);
#endif
		}
#if GHOSTS > 0
		run Late();
#endif
		run Clock();
#if CRASHES > 0
		run Faults(); run Connections();
#endif
		i = 0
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
