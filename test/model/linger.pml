/*
 * A key that stays with its manager for a moment after its lock was released (WithLinger):
 * internal/queue/linger.go. docs/model.md tells how to read this.
 *
 * One manager, whose callers have the key one after another, and another process, which stands in the line as soon as
 * it finds the key taken. What the manager sends may arrive at any time later, and in any order; it may be sent again
 * before the answer is there, and the answer may be lost.
 *
 * Options: TTL, STAY: ticks. VALUES: how often the manager gets the key from Redis. TURNS: how often the
 * other wants it. BLOCK: tokens that are drawn
 * for a stay. COPIES: requests that are sent again. LOSSES: answers that are lost. TICKS: how long all takes.
 */

#ifndef TTL
#define TTL 3
#endif
#ifndef STAY
#define STAY 1
#endif
#ifndef VALUES
#define VALUES 2
#endif
#ifndef TURNS
#define TURNS 2
#endif
#ifndef BLOCK
#define BLOCK 2
#endif
#ifndef COPIES
#define COPIES 0
#endif
#ifndef LOSSES
#define LOSSES 0
#endif
#ifndef TICKS
#define TICKS 6
#endif

#define OTHER 9 /* the owner value of the other process */
#define SLOTS 5 /* requests under way */

mtype = { Keep, Free };
mtype = { Gone, Busy, Stays }; /* answers */

/* Redis */
byte key;   /* the owner value; 0: it is free */
byte lease; /* ticks */
byte fence;
bool waits; /* the other stands in the line */

/* What is under way. */
typedef Request { bool there; mtype kind; byte value };
Request requests[SLOTS];
byte copies = COPIES, losses = LOSSES;

/* The manager. */
byte value;           /* of the key, as it knows */
bool held, stays;     /* a caller has the lock; nobody has, and the key stays */
byte valid;           /* ticks of the lease that are left, as it knows */
byte left;            /* ticks of the stay */
byte age;             /* ticks since it asked */
mtype answer; byte drawn; /* 0: there is none; the last token that was drawn */

/* The other process. */
bool theirs;
byte theirValid;

byte highest; /* token that anybody has had */
byte waited;  /* ticks for which the other has stood in the line while nobody had the lock */

inline gets(token) {
	assert(token > highest); /* tokens rise */
	highest = token
}

byte free;

inline send(what) {
	do
	:: requests[free].there -> free++; assert(free < SLOTS)
	:: else -> break
	od;
	requests[free].there = true; requests[free].kind = what; requests[free].value = value;
	free = 0
}

inline handOver() { /* what release.lua does with the key */
	if
	:: waits -> waits = false; waited = 0; key = OTHER; lease = TTL; fence++; theirs = true; theirValid = TTL;
		assert(!(held && valid > 0)); /* one at a time */
		gets(fence)
	:: else -> key = 0; lease = 0
	fi
}

/* The answer to a request, unless the manager has one, or it is lost. */
inline reply(what) {
	if
	:: requests[i].value == value && !answer -> answer = what
	:: requests[i].value == value && !answer && losses > 0 -> losses--
	:: else
	fi
}

active proctype Redis() {
	byte i;
end:
	do
	:: atomic {
		if
		:: requests[0].there -> i = 0
		:: requests[1].there -> i = 1
		:: requests[2].there -> i = 2
		:: requests[3].there -> i = 3
		:: requests[4].there -> i = 4
		fi;
		requests[i].there = false;
		if
		:: key != requests[i].value -> reply(Gone)
		:: key == requests[i].value && requests[i].kind == Free -> handOver(); reply(Gone)
		:: key == requests[i].value && requests[i].kind == Keep && waits -> reply(Busy)
		:: key == requests[i].value && requests[i].kind == Keep && !waits ->
			lease = TTL;
#ifdef BREAK_TOKENS
			fence++;
			drawn = fence + BLOCK - 1;
#else
			fence = fence + BLOCK;
			drawn = fence;
#endif
			reply(Stays)
		fi;
		i = 0
	}
	od
}

inline use(token) { /* a caller has the lock for a while */
	assert(!(theirs && theirValid > 0)); /* one at a time */
	gets(token);
	held = true
}

active proctype Manager() {
	byte token, sent;
#ifdef BREAK_LATE
	bool released;
#endif
end:
	do
	:: value == VALUES -> break
	:: atomic {
		value < VALUES && key == 0 ->
		value++; key = value; lease = TTL; valid = TTL; fence++;
		use(fence)
	}
		/* The first of them releases it: may it stay? */
		atomic { held = false; answer = 0; age = 0; sent = 1; send(Keep) }
		do
		:: atomic { answer -> break }
		:: atomic { !answer && copies > 0 -> copies--; sent++; send(Free) } /* the answer does not come in time */
		:: atomic { !answer && losses < LOSSES && !requests[0].there && !requests[1].there && !requests[2].there && !requests[3].there && !requests[4].there -> answer = Busy; break }
		od;
		if
		:: atomic {
#ifdef BREAK_COPIES
			answer == Stays && age < STAY ->
#else
			answer == Stays && age < STAY && sent == 1 ->
#endif
			stays = true; left = STAY - age; valid = TTL - age; token = drawn - BLOCK
		}
			do
			:: atomic { left > 0 && token < drawn -> token++; stays = false; use(token) }
				atomic {
					held = false;
#ifdef BREAK_RESTART
					left = STAY;
#endif
					stays = true
				}
#ifdef BREAK_LATE
			:: atomic { !released -> released = true; send(Free) } /* and stays all the same */
#endif
			:: break
			od;
			atomic { stays = false; answer = 0; send(Free) }
		:: atomic { answer != Gone && !(answer == Stays && age < STAY && sent == 1) -> answer = 0; send(Free) }
		:: atomic { answer == Gone }
		fi
	od
}

active proctype Other() {
	byte turns;
end:
	do
	:: atomic { !theirs && !waits && turns < TURNS && key == 0 -> turns++; key = OTHER; lease = TTL; fence++; theirs = true; theirValid = TTL;
		assert(!(held && valid > 0));
		gets(fence) }
	:: atomic { !theirs && !waits && turns < TURNS && key != 0 && key != OTHER -> turns++; waits = true; waited = 0 }
	:: atomic { waits && key == 0 -> handOver() } /* it looks as the lease ends */
	:: atomic { theirs -> theirs = false;
		if
		:: key == OTHER -> key = 0; lease = 0
		:: else
		fi }
	od
}

/* A stay that is over is ended before more time passes: the manager has a timer. */
active proctype Clock() {
	byte ticks;
end:
	do
	:: atomic {
		ticks < TICKS && !(stays && left == 0) ->
		ticks++;
		if
		:: lease > 0 -> lease--;
			if
			:: lease == 0 -> key = 0
			:: else
			fi
		:: else
		fi;
		if :: valid > 0 -> valid-- :: else fi;
		if :: theirValid > 0 -> theirValid-- :: else fi;
		if :: left > 0 -> left-- :: else fi;
		if :: age < 20 -> age++ :: else fi;
		if :: waits && stays -> waited++ :: else fi;
		assert(waited <= STAY) /* nobody waits for longer for a key that nobody has */
	}
	od
}
