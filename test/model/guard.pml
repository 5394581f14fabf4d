/*
 * The restart guard outside a quorum (WithRestartGuard): internal/queue/guard.go and history.lua.
 * docs/model.md tells how to read this.
 *
 * One key, N callers that each take it once, and a Redis that forgets. A caller's batch is extend.lua (if it is held
 * back), acquire.lua and history.lua. Anything may happen between two of them, and before the reply arrives.
 *
 * Options: TTL, MAXTTL: ticks. FLUSHES, RESTARTS, FAILOVERS: how often Redis forgets. GHOSTS: acquisitions that run after
 * their caller has stopped waiting for the reply. UNGUARDED: no guard. PROOF: a grant may carry the marker's age.
 * Outside the guard's conditions: TWOMASTERS (the
 * old master goes on renewing), ROLLBACK (a restart keeps the replication id), SAMEVALUE (all have one owner value).
 */

#ifndef N
#define N 2
#endif
#ifndef TTL
#define TTL 2
#endif
#ifndef MAXTTL
#define MAXTTL TTL
#endif
#ifndef FLUSHES
#define FLUSHES 0
#endif
#ifndef RESTARTS
#define RESTARTS 0
#endif
#ifndef FAILOVERS
#define FAILOVERS 0
#endif
#ifndef GHOSTS
#define GHOSTS 0
#endif

#ifdef SAMEVALUE
#define VALUE(c) 1
#else
#define VALUE(c) (c + 1)
#endif

/* What the marker names. */
#if defined(BREAK_NOID)
#define HISTORY 1
#elif defined(BREAK_RUNID)
#define HISTORY runid[master]
#else
#define HISTORY replid
#endif

/* The order of a batch. */
#ifdef BREAK_CHECKFIRST
#define FIRST Check
#define AFTER_CHECK Extend
#define AFTER_ACQUIRE Reply
#else
#define FIRST Extend
#define AFTER_ACQUIRE Check
#define AFTER_CHECK Reply
#endif

mtype = { Waiting, HeldBack, Held, Gone };              /* a caller */
mtype = { Extend, Acquire, Check, Renew, Reply };       /* the next step of its request; 0: there is none */

/* Redis. Keys expire and markers age in the copy too, as both hold times of day. */
typedef Data { byte key; byte pttl; byte marker; byte age };
Data db;
Data copy; /* a snapshot, or what the replica has */
byte replid = 1;
#ifdef BREAK_RUNID
byte runid[2] = { 1, 2 };
bit master;
#endif
#ifdef TWOMASTERS
Data former;
#endif
byte flushes = FLUSHES, restarts = RESTARTS, failovers = FAILOVERS, ghosts = GHOSTS;
bool ghost[N];

/* The callers. */
mtype st[N] = Waiting;
byte valid[N]; /* ticks until ValidUntil */
mtype step[N];
byte since[N]; /* ticks since the request was sent */
byte lease[N]; /* in the reply; 0: the key is not the caller's */
bool old[N];   /* in the reply: the marker is old enough */
#ifdef PROOF
byte proven[N]; /* ticks left of the lease in a grant that is in flight, and shows a marker that is old enough */
#endif

hidden byte q;
hidden Data spare;

inline assign(to, from) { to.key = from.key; to.pttl = from.pttl; to.marker = from.marker; to.age = from.age }

inline flush() { db.key = 0; db.pttl = 0; db.marker = 0; db.age = 0 }

inline take(c) {
	if
	:: db.key == 0 -> db.key = VALUE(c); db.pttl = TTL
	:: else
	fi
}

/* history.lua, up to its reply */
inline mark() {
	if
	:: db.marker != HISTORY -> db.marker = HISTORY; db.age = 0
	:: else
	fi
}

inline endRequest(c) {
	step[c] = 0; since[c] = 0; lease[c] = 0;
#ifndef BREAK_CACHED
	old[c] = false
#endif
}

inline tick(d) {
	if
	:: d.pttl > 1 -> d.pttl--
	:: else -> d.pttl = 0; d.key = 0
	fi;
	if
	:: d.marker && d.age < MAXTTL -> d.age++
	:: else
	fi
}

/* A tick is over as it begins, so an age of MAXTTL ticks stands for one that exceeds maxTTL. */
#define AGED (db.age >= MAXTTL)

#ifdef UNGUARDED
#define PASSES true
#else
#define PASSES old[me]
#endif

#if defined(BREAK_GRANTAGE)
#define PROVES (db.marker == HISTORY)
#elif defined(BREAK_GRANTID)
#define PROVES AGED
#else
#define PROVES (db.marker == HISTORY && AGED)
#endif

/* grant.lua */
inline handOver(c) {
	take(c);
#ifdef PROOF
	proven[c] = (PROVES -> TTL : proven[c])
#endif
}

#define me _pid

active [N] proctype Caller() {
end:
	do
	/* A waiter asks at any time: on a timer, or because a message, however late, says that it has the key. */
	:: d_step { (st[me] == Waiting || st[me] == HeldBack) && !step[me] -> step[me] = FIRST }
	:: d_step { step[me] == Extend ->
		if
		:: st[me] == HeldBack && db.key == VALUE(me) -> db.pttl = TTL
		:: else
		fi;
		step[me] = Acquire
	}
	:: d_step { step[me] == Acquire ->
#ifdef SAMEVALUE
		lease[me] = (db.key == 0 -> TTL : (st[me] == HeldBack -> db.pttl : 0)); /* 'foreign' until it has had the key */
		take(me);
#else
		take(me);
		lease[me] = (db.key == VALUE(me) -> db.pttl : 0);
#endif
#ifdef BREAK_CHECKALONE
		lease[me] = (st[me] == HeldBack -> TTL : lease[me]);
#endif
		step[me] = AFTER_ACQUIRE
	}
	:: d_step { step[me] == Check -> mark(); old[me] = old[me] || AGED; step[me] = AFTER_CHECK }
	:: d_step { step[me] == Reply && st[me] != Held ->
		if
		:: lease[me] > since[me] && PASSES ->
			for (q : 0 .. N - 1) { assert(valid[q] == 0) } /* the promise */
			st[me] = Held; valid[me] = lease[me] - since[me]
		:: else -> st[me] = (lease[me] -> HeldBack : Waiting)
		fi;
		endRequest(me)
	}
#ifdef PROOF
	/* Such a grant arrives at any time, or never. The library trusts fewer of them: see guard_handover.go. */
	:: d_step { (st[me] == Waiting || st[me] == HeldBack) && proven[me] ->
		for (q : 0 .. N - 1) { assert(valid[q] == 0) }
		st[me] = Held; valid[me] = proven[me]; proven[me] = 0;
		endRequest(me)
	}
#endif

	/* A holder renews, without a check. */
	:: d_step { st[me] == Held && !step[me] -> step[me] = Renew }
	:: d_step { step[me] == Renew ->
		if
		:: db.key == VALUE(me) -> db.pttl = TTL; lease[me] = TTL
		:: else
		fi;
		step[me] = Reply
	}
#ifdef TWOMASTERS
	:: d_step { step[me] == Renew && former.key == VALUE(me) -> former.pttl = TTL; lease[me] = TTL; step[me] = Reply }
#endif
	:: d_step { step[me] == Reply && st[me] == Held ->
		if
		:: lease[me] > since[me] -> valid[me] = lease[me] - since[me]
		:: else -> st[me] = Gone; valid[me] = 0
		fi;
		endRequest(me)
	}

	/* A connection breaks, before any command or before the reply. */
	:: d_step { step[me] -> endRequest(me) }
	:: d_step { step[me] == Acquire && ghosts > 0 -> ghosts--; ghost[me] = true; endRequest(me) }
	:: d_step { ghost[me] -> ghost[me] = false; take(me) }

	/* A caller unlocks, is cancelled or dies. Its release runs later or never, and may hand the key to a waiter. */
	:: d_step { st[me] != Gone -> st[me] = Gone; valid[me] = 0; endRequest(me) }
	:: atomic { st[me] == Gone && db.key == VALUE(me) ->
		db.key = 0; db.pttl = 0;
		if
		:: st[(me + 1) % N] == Waiting -> handOver((me + 1) % N)
		:: st[(me + N - 1) % N] == Waiting -> handOver((me + N - 1) % N)
		:: true
		fi
	}
	od
}

/* The rest of a batch may run after a failover, as connections outlive a change of roles. A restart is treated alike. */
active proctype Redis() {
end:
	do
	:: d_step { mark() } /* any manager's check */
	:: d_step { restarts + failovers > 0 -> assign(copy, db) }
	:: d_step { flushes > 0 -> flushes--; flush() }
	:: d_step { restarts > 0 -> restarts--; assign(db, copy); /* which is empty at first */
#ifndef ROLLBACK
		replid++
#endif
	}
	/* The old master keeps its data until it copies the new one's, and may be promoted again before that. */
	:: d_step { failovers > 0 -> failovers--; replid++;
#ifdef BREAK_RUNID
		master = !master;
#endif
#ifdef TWOMASTERS
		assign(former, db);
#endif
		assign(spare, db); assign(db, copy); assign(copy, spare)
	}
	od
}

active proctype Clock() {
end:
	do
	:: d_step {
		tick(db); tick(copy);
#ifdef TWOMASTERS
		tick(former);
#endif
		for (q : 0 .. N - 1) {
#ifdef PROOF
			proven[q] = (proven[q] -> proven[q] - 1 : 0);
#endif
			if
			:: step[q] && since[q] < TTL -> since[q]++
			:: else
			fi;
			if
			:: valid[q] > 1 -> valid[q]--
			:: valid[q] == 1 -> valid[q] = 0; st[q] = Gone; endRequest(q)
			:: else
			fi
		}
		skip
	}
	od
}
