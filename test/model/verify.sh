#!/bin/bash
# verify.sh small        the smallest configurations: minutes
# verify.sh full [doc]   all configurations: half an hour; doc: writes the table into README.md
#
# ONLY=lock, failover, quorum, sharers, chase, local_handover, linger, guard or challenge: one of the models, and its rows of the table
#
# Checks the models in this folder with Spin: each configuration has to hold, searched to the end, and each deliberate break has to be found. Anything else
# is a failure.
set -u -o pipefail

here=$(cd "$(dirname "$0")" && pwd)
size=${1:-}
case $size in small | full) ;; *)
	sed -n '2,3s/^# //p' "$0" >&2
	exit 2 ;;
esac

models=(lock failover quorum sharers chase local_handover linger guard challenge)
if [ -n "${ONLY:-}" ] && ! printf '%s\n' "${models[@]}" | grep -qxF "$ONLY"; then
	echo "ONLY=$ONLY is none of: ${models[*]}" >&2
	exit 2
fi

missing=
command -v spin >/dev/null || missing="$missing spin"
command -v gcc >/dev/null || missing="$missing gcc libc6-dev"
if [ -n "$missing" ]; then
	echo "missing; on Debian and Ubuntu: apt-get install$missing" >&2
	exit 2
fi

work=$(mktemp -d) || exit 2
trap 'rm -rf "$work"' EXIT
rows=$work/rows
: >"$rows"
failures=0
seconds=${SECONDS_EACH:-900} # for one search
memory=${MEMORY_MB:-6000}

# search NAME safety|liveness OPTIONS: builds and runs; leaves $work/NAME.out
search() {
	local name=$1 kind=$2
	shift 2
	local dir=$work/$name flags=-DSAFETY run= optimise=-O1
	[ "$size" = small ] && optimise=-O0
	mkdir "$dir" && cd "$dir" || exit 2
	[ "$kind" = liveness ] && flags="-DNFAIR=6" run="-a -f" && set -- "$@" -DLIVE
	spin -a "$@" "$model" >spin.log 2>&1 || { cat spin.log; return 1; }
	gcc $optimise -w $flags -DCOLLAPSE -DJOINPROCS -DMEMLIM="$memory" -o pan pan.c || return 1
	timeout "$seconds" ./pan -m1000000 $run >"$work/$name.out" 2>&1
	echo "exit $?" >>"$work/$name.out"
	cd "$work" && rm -rf "$dir"
}

# number PATTERN FILE: the first number in the line
number() { grep -aE "$1" "$2" | head -1 | grep -oE '[0-9]+([.][0-9e+]+)?' | head -1; }

row() { # name, options, kind, found
	local out=$work/$1.out depth states mem time
	states=$(number 'states, stored' "$out")
	depth=$(grep -aoE 'depth reached [0-9]+' "$out" | grep -oE '[0-9]+')
	mem=$(number 'total actual memory' "$out")
	time=$(grep -aoE 'elapsed time [0-9.e+]+' "$out" | grep -oE '[0-9.e+]+$')
	# Of options given twice the last counts.
	printf '| %s | %s | `%s` | %s | %s | %.0f | %.1f | %s |\n' \
		"$1" "$3" "${2//-D/}" "${states:-?}" "${depth:-?}" "${mem:-0}" "${time:-0}" "$4" | tee -a "$rows"
}

# holds NAME KIND OPTIONS
holds() {
	local name=$1 kind=$2 result=holds
	shift 2
	search "$name" "$kind" "$@"
	local out=$work/$name.out
	if grep -aqE 'max search depth too small|out of memory|Search not completed|reached -DMEMLIM' "$out" ||
		! grep -aq '^exit 0$' "$out" || ! grep -aq 'errors: 0' "$out"; then
		result=FAILED
		failures=$((failures + 1))
	fi
	row "$name" "$*" "$kind" "$result"
	if [ $result = FAILED ]; then grep -aE '^pan|^exit|^error|Warning' "$out" | sed 's/^/    /'; fi
}

# breaks NAME KIND EXPECTED OPTIONS: EXPECTED is what Spin has to say
breaks() {
	local name=$1 kind=$2 expected=$3 result
	shift 3
	search "$name" "$kind" "$@"
	local out=$work/$name.out
	if grep -a '^pan:1:' "$out" | grep -qF "$expected"; then
		result="found"
	else
		result=MISSED
		failures=$((failures + 1))
	fi
	row "$name" "$*" "$kind" "$result"
	if [ "$result" = MISSED ]; then grep -aE '^pan|^exit|^error|Warning' "$out" | sed 's/^/    /'; fi
}

# What the assertions of the model look like in Spin's reports.
g1='(st[q]==2)&&(valid[q]>0)'
g2='rank[q]>rank'
g4='disturbed||dead'
g5='acceptance cycle'
g8='assertion violated (key==(i+1))'
g9='(st[q]!=5)||'
g10='tok[q]<stok'

two="-DN=2 -DTTL=1 -DLATE=0 -DLOSSES=0 -DCANCELS=0 -DSUBSCRIBED"
three="-DN=3 -DTTL=1 -DLATE=0 -DLOSSES=0 -DCANCELS=0 -DSUBSCRIBED"

echo '| name | search | options | states | depth | MB | s | result |'
echo '|---|---|---|---|---|---|---|---|'

lock_small() {
	holds line safety $two -DCANCELS=2 -DLOSSES=1
	holds death safety $two -DCANCELS=1 -DCRASHES=1
	holds wakeup liveness $two -DNOGRANTS -DCANCELS=1
}

lock_full() {
	# The line: order, cancels that cross grants, lost requests and replies.
	holds two-managers safety $three -DSAME -DCANCELS=3
	holds two-managers-lost-replies safety $three -DSAME -DLOSSES=1 -DTICKS=2
	holds two-managers-silent safety $three -DSAME -DLOSSES=1 -DNOGRANTS
	holds three-managers safety $three -DCANCELS=1
	holds late-grants safety $two -DTTL=2 -DLATE=1 -DCANCELS=2
	holds early-looks safety $two -DTTL=2 -DEARLYLOOKS -DCANCELS=2 -DLOSSES=2
	holds late-requests safety $two -DTTL=2 -DGHOSTS=1 -DCANCELS=2
	holds foreigner safety $two -DTTL=2 -DFOREIGN -DCANCELS=2 -DLOSSES=1
	# Renewals, which cross releases and losses.
	holds renewal safety $two -DTTL=2 -DRENEW -DLOSSES=1 -DCANCELS=1
	# Processes and connections that die, and a Redis that forgets.
	holds death-of-a-process safety $three -DSAME -DCRASHES=1
	holds subscription-begins safety -DN=2 -DTTL=1 -DLATE=0 -DLOSSES=1 -DCANCELS=2
	holds subscription-cut safety -DN=2 -DTTL=1 -DLATE=0 -DLOSSES=0 -DCANCELS=2 -DCUTS=1
	holds subscription-cut-twice safety $two -DCUTS=2 -DCANCELS=1 -DCRASHES=1
	holds queue-lost safety $three -DSAME -DQUEUELOSS=1
	holds all-lost safety $two -DFLUSHES=1 -DCANCELS=2 -DLOSSES=1
	holds tokens safety $two -DTOKENS -DTICKS=2 -DLOSSES=1 -DFLUSHES=1
	holds tokens-flush-before-the-set safety $two -DTOKENS -DTICKS=2 -DLOSSES=1 -DFLUSHES=1 -DOTHERKEY -DBETWEEN=1
	# Every waiter is answered, with weak fairness.
	holds no-grant-arrives liveness $three -DSAME -DNOGRANTS
	holds wakeup-lost-replies liveness $two -DLOSSES=1 -DCANCELS=1
	holds wakeup-begins liveness -DN=2 -DTTL=1 -DLATE=0 -DLOSSES=0 -DCANCELS=1
	holds wakeup-cut liveness $two -DCUTS=1
	holds wakeup-death liveness $two -DCRASHES=1 -DFOREIGN -DNOGRANTS
	holds wakeup-queue-lost liveness $two -DQUEUELOSS=1
	holds wakeup-all-lost liveness $two -DFLUSHES=1
}

lock_deliberate() {
	breaks release-without-owner-check safety "$g8" $two -DBREAK_NOOWNER
	breaks cancel-drops-the-grant safety "$g9" $two -DCANCELS=1 -DBREAK_DROPGRANT
	breaks dead-head-is-not-skipped liveness "$g5" $two -DFOREIGN -DCRASHES=1 -DNOGRANTS -DBREAK_DEADHEAD
	breaks no-timer liveness "$g5" $two -DNOGRANTS -DBREAK_NOTIMER
	breaks extend-recreates safety "$g9" $two -DTTL=2 -DRENEW -DBREAK_RECREATE
	breaks validity-from-the-reply safety "$g1" $two -DBREAK_REPLYTIME
	breaks join-before-subscribed safety "$g4" -DN=2 -DTTL=1 -DLATE=0 -DLOSSES=0 -DCANCELS=0 -DBREAK_EARLYJOIN
	breaks rejoin-at-the-end safety "$g2" $two -DFOREIGN -DQUEUELOSS=1 -DBREAK_NEWSCORE
	breaks token-by-plain-incr safety "$g10" $two -DTOKENS -DTICKS=1 -DFLUSHES=1 -DBREAK_INCR
	breaks claim-trusts-the-fence safety "$g10" $two -DTOKENS -DTICKS=1 -DFLUSHES=1 -DBREAK_NOFLOOR
	breaks raise-to-the-managers-clock safety "$g10" $two -DTOKENS -DTICKS=1 -DFLUSHES=1 -DOTHERKEY -DBREAK_CLIENTCLOCK
}

# What the protocol does not keep, as docs/limits.md tells.
lock_known() {
	breaks flush-within-a-claim safety "$g10" $two -DTOKENS -DTICKS=1 -DFLUSHES=1 -DBETWEEN=2
}

# --- failover.pml ---

alone='((key[cur]==(q+1))&&(pttl[cur]>=valid[q]))'
kept='||shaken[q])'
stays='assertion violated  !((st[q]==1))'
drawn='assertion violated (dtok>top)'

planned="-DQUEUED -DPLANNED=1"
unplanned="-DQUEUED -DUNPLANNED=1"
clock="$planned -DSKEW=1 -DDOUBTS=1 -DSTRAYS=1"
third="-DN=3 $planned -DPROMPT -DTICKS=1"
twice="$third -DLINGER -DDOUBLE"

failover_small() {
	holds failover safety $planned -DSKEW=1 -DCANCELS=1
	holds failover-of-the-unready safety $unplanned -DTWOMASTERS
	holds failover-wakeup liveness $planned
}

failover_full() {
	# Nothing is lost: no exception.
	holds failover-calls safety -DPLANNED=1
	holds failover-to-and-fro safety -DQUEUED -DPLANNED=2 -DLOSSES=1
	holds failover-cuts safety $planned -DCUTS=1 -DSKEW=1
	holds failover-clock-ahead safety $clock
	holds failover-clock-behind safety $clock -DBACKWARDS
	holds failover-former-connections safety $planned -DDOUBTS=1 -DSTRAYS=1 -DLINGER -DCANCELS=1
	holds failover-longer-leases safety $planned -DTTL=2 -DSKEW=1 -DCUTS=1
	holds failover-three safety $third
	holds failover-grants-twice safety $twice -DSAMEVALUE
	holds failover-tokens safety $planned -DTOKENS -DLAG=3 -DLINGER -DDOUBLE
	# The replica lacks the last writes.
	holds failover-old-master-goes-on safety $unplanned -DTWOMASTERS -DCANCELS=1 -DLOSSES=1
	holds failover-outage-tokens safety $unplanned -DTOKENS -DLAG=3 -DOUTAGE=4
	holds failover-two-clocks-alike safety $unplanned -DTOKENS -DTWOMASTERS
	# Every waiter is answered.
	holds failover-wakeup-unplanned liveness $unplanned -DTWOMASTERS
	holds failover-wakeup-astray liveness $planned -DCUTS=1 -DSTRAYS=1 -DPROMPT
}

failover_deliberate() {
	breaks failover-publish-and-count safety "$alone" $planned -DBREAK_PUBLISHFIRST
	breaks failover-unheard-taken-out safety "$stays" $planned -DBREAK_POPALL
	breaks failover-second-delivery-given-back safety "$alone" $twice -DSAMEVALUE -DBREAK_GIVEBACK
}

failover_deliberate_full() {
	breaks failover-deaf safety "$kept" $third -DTICKS=2 -DBREAK_DEAF
	breaks failover-believed-unasked safety "$alone" $clock -DBREAK_BELIEVE
	breaks failover-probe-without-clock safety "$alone" $clock -DBREAK_CLOCKAPART
	breaks failover-answers-from-before safety "$alone" $clock -DBREAK_OLDANSWERS
	breaks failover-own-value-given-back safety "$alone" $twice -DSAMEVALUE -DBREAK_REMEMBERED
	breaks failover-unheard-after-all safety "$alone" $twice -DMUTES=1 -DBREAK_RETRY
}

failover_known() {
	breaks failover-leases-shortened safety "$alone" $planned -DSKEW=1 -DSHORTENED
	breaks failover-former-connection-and-clock safety "$alone" $clock -DLINGER
	breaks failover-no-outage safety "$drawn" $unplanned -DTOKENS -DLAG=3
	breaks failover-two-draw safety "$drawn" -DN=3 $unplanned -DPROMPT -DTICKS=1 -DTOKENS -DTWOMASTERS -DLAG=3 -DOUTAGE=4
}

# --- quorum.pml ---

exclusion='((m==c)||'
rising='(mine[c]>' # or >=, where another was given the lock since
begun='(mine[c]>seen[c])'
nothing='(key[m]!=(c+1))'
forever='acceptance cycle'

prompt="-DSORT -DPROMPT -DNOGHOSTS"
clocks="$prompt -DCLOCKS -DCRASHES=1 -DTICKS=2"

quorum_small() {
	holds quorum safety $prompt -DHIGH=1 -DRISEN=1
	holds quorum-restart safety $prompt -DNOTOKENS -DCRASHES=1
	holds quorum-wakeup liveness -DNOGHOSTS -DNOTOKENS
}

quorum_full() {
	# Votes, with answers and ghosts as late as can be.
	holds quorum-votes safety -DSORT -DHIGH=1
	holds quorum-fences safety -DSORT -DPROMPT
	holds quorum-proposals safety -DSORT -DNOGHOSTS -DHIGH=1 -DPROPOSE=3
	holds quorum-repeats safety $prompt -DHIGH=1 -DRISEN=1 -DREPEATS=1
	holds quorum-late-releases safety -DSORT -DNOTOKENS -DSTRAYS=1
	holds quorum-renewal safety -DSORT -DNOGHOSTS -DHIGH=1 -DRISEN=1 -DRENEW
	holds quorum-three-contenders safety $prompt -DC=3 -DNOTOKENS
	holds quorum-five-nodes safety $prompt -DN=5 -DNOTOKENS
	holds quorum-five-nodes-tokens safety $prompt -DN=5 -DTTL=1 -DTICKS=1 -DHIGH=1 -DRISEN=2
	# Nodes that lose something.
	holds quorum-restart-late-answers safety -DSORT -DNOTOKENS -DCRASHES=1
	holds quorum-two-restarts safety -DSORT -DPROMPT -DNOTOKENS -DCRASHES=2
	holds quorum-restart-renewal safety -DSORT -DPROMPT -DNOTOKENS -DCRASHES=1 -DRENEW
	holds quorum-guard-of-the-client safety $prompt -DNOTOKENS -DCRASHES=1 -DRENEW -DLATEGUARD
	holds quorum-key-lost safety $prompt -DHIGH=1 -DDELETES=1
	holds quorum-clocks safety $clocks -DNORELEASE -DSKEW=1
	holds quorum-clocks-far-behind safety $clocks -DNORELEASE -DSKEW=1 -DLAG=2
	holds quorum-clocks-releases safety $clocks -DLAG=2
	holds quorum-clocks-old-fence safety $clocks -DNORELEASE -DOLDFENCE -DLAG=1
	holds quorum-clocks-without-guard safety $clocks -DBEGUN -DTICKS=1 -DRESTART=1
	holds quorum-one-manager safety $prompt -DHIGH=1 -DCRASHES=1 -DONEMANAGER
	# Somebody gets it, with weak fairness.
	holds quorum-wakeup-tokens liveness -DNOGHOSTS -DHIGH=1
	holds quorum-wakeup-node-down liveness -DNOGHOSTS -DNOTOKENS -DDOWN -DDIES -DATTEMPTS=3
}

quorum_deliberate() {
	breaks quorum-half safety "$exclusion" $prompt -DNOTOKENS -DN=4 -DTICKS=1 -DBREAK_HALF
	breaks quorum-one-round safety "$rising" $prompt -DHIGH=1 -DRISEN=1 -DTICKS=1 -DBREAK_ONEROUND
	breaks quorum-confirmed-by-anybody safety "$rising" $prompt -DHIGH=2 -DRISEN=1 -DTICKS=1 -DBREAK_ANYNODE
	breaks quorum-late-vote-above safety "$rising" $prompt -DHIGH=1 -DRISEN=1 -DDELETES=1 -DTICKS=1 -DBREAK_LATEHIGHER
	breaks quorum-same-value-again safety "$exclusion" $prompt -DNOTOKENS -DSAMEVALUE=1 -DSTRAYS=1 -DTICKS=1
}

quorum_deliberate_full() {
	breaks quorum-majority-of-the-votes safety "$rising" $prompt -DN=5 -DTTL=1 -DTICKS=1 -DHIGH=1 -DRISEN=2 -DBREAK_OFVOTES
	breaks quorum-validity-from-the-answer safety "$exclusion" $prompt -DNOTOKENS -DBREAK_ANSWERTIME
	breaks quorum-release-without-owner-check safety "$exclusion" $prompt -DC=3 -DNOTOKENS -DTICKS=1 -DBREAK_NOOWNER
	breaks quorum-release-of-the-counted safety "$nothing" $prompt -DNOTOKENS -DBREAK_RELEASESOME
	breaks quorum-confirm-without-owner-check safety "$rising" $prompt -DHIGH=1 -DRISEN=1 -DDELETES=1 -DTICKS=1 -DBREAK_UNCHECKED
	breaks quorum-extension-from-the-answer safety "$exclusion" $prompt -DNOTOKENS -DRENEW -DBREAK_LATEEXTEND
	breaks quorum-extension-of-the-lost safety "$rising" $prompt -DHIGH=0 -DRENEW -DTICKS=3 -DBREAK_LAPSED
	breaks quorum-extension-by-the-restarted safety "$exclusion" $prompt -DNOTOKENS -DCRASHES=1 -DRENEW -DTICKS=3 -DBREAK_GUARDVOTES
	breaks quorum-lost-fence-behind-the-clock safety "$rising" $clocks -DNORELEASE -DLAG=2 -DBREAK_LOSTFENCE
	breaks quorum-proposal-alone safety "$rising" $prompt -DHIGH=1 -DRISEN=1 -DCRASHES=1 -DONEMANAGER -DBREAK_RETURNED
	breaks quorum-waits-for-all liveness "$forever" -DNOGHOSTS -DNOTOKENS -DDOWN -DBREAK_WAITALL
}

quorum_known() {
	breaks quorum-no-guard safety "$exclusion" $prompt -DNOTOKENS -DCRASHES=1 -DTICKS=1 -DRESTART=0
	breaks quorum-guard-below-the-ttl safety "$exclusion" $prompt -DNOTOKENS -DCRASHES=1 -DRESTART=1
	breaks quorum-fence-lost-without-clocks safety "$rising" $prompt -DHIGH=1 -DRISEN=1 -DCRASHES=1 -DTICKS=2
	breaks quorum-clocks-too-far-apart safety "$rising" $clocks -DNORELEASE -DSKEW=2
	breaks quorum-clocks-old-fence-too-far safety "$rising" $clocks -DNORELEASE -DOLDFENCE -DLAG=1 -DSKEW=1
	breaks quorum-clocks-short-restart safety "$begun" $clocks -DBEGUN -DTICKS=1 -DRESTART=1 -DSKEW=1
	breaks quorum-ties-for-ever liveness "$forever" -DNOGHOSTS -DNOTOKENS -DATTEMPTS=9
}

# --- sharers.pml ---

believed='(pttl>=valid[q])'
fitting='(v<=3)'
counted='(v==taken)'
ordered='(sc[q]==0))|| !(heard[q])'
served='assertion violated ((idle==0)||bereft)'
soon='assertion violated (idle<=1)'

permits="-DPROMPT -DK0=PP -DK1=PP -DK2=P -DLIMIT=3"
longer="-DPROMPT -DCRASHES=1 -DT0=3 -DT2=3"

sharers_small() {
	holds sharers safety -DPROMPT -DCANCELS=1 -DLOSSES=1
	holds sharers-permits safety $permits -DCRASHES=1
	holds sharers-wakeup liveness -DPROMPT -DNOGRANTS
}

sharers_full() {
	holds sharers-late-answers safety -DCANCELS=1
	holds sharers-late-requests safety -DPROMPT -DGHOSTS=1 -DCANCELS=1 -DLOSSES=1
	holds sharers-renewal safety -DPROMPT -DRENEW -DT0=2
	holds sharers-four safety -DPROMPT -DN=4 -DK3=R -DCANCELS=1
	holds sharers-of-all-kinds safety -DPROMPT -DN=4 -DK2=P -DK3=P
	holds sharers-permits-cancelled safety $permits -DCRASHES=1 -DCANCELS=1
	holds sharers-death-of-a-reader safety $longer -DK1=R -DK2=W -DT1=2
	holds sharers-death-in-the-line safety $longer -DT1=3
	holds sharers-death-after-a-writer safety $longer -DK0=W -DK1=R -DK2=W
	holds sharers-dead-writer-after-a-writer safety $longer -DN=4 -DK0=W -DK1=R -DK2=W -DK3=R -DT1=3 -DT3=3
	holds sharers-wakeup-death liveness -DPROMPT -DCRASHES=1 -DCANCELS=1
}

sharers_deliberate() {
	breaks sharers-newcomer-joins-readers safety "$ordered" -DPROMPT -DBREAK_JUMP
	breaks sharers-walk-goes-on safety "$ordered" -DPROMPT -DBREAK_WALKON
	breaks sharers-more-than-there-are safety "$fitting" $permits -DBREAK_OVERFULL
	breaks sharers-cancelled-head-lets-nobody-in safety "$served" -DPROMPT -DCANCELS=1 -DBREAK_SILENTLEAVE
	breaks sharers-no-timer liveness 'acceptance cycle' -DPROMPT -DNOGRANTS -DBREAK_NOTIMER
}

sharers_deliberate_full() {
	breaks sharers-counted-twice safety "$counted" -DPROMPT -DLOSSES=1 -DBREAK_TWICE
	breaks sharers-key-ends-first safety "$believed" -DPROMPT -DT2=2 -DBREAK_SHORTKEY
	breaks sharers-validity-from-the-reply safety "$believed" -DBREAK_REPLYTIME
	breaks sharers-dead-stay safety "$soon" $longer -DK0=P -DK1=P -DK2=P -DBREAK_DEADSTAY
	breaks sharers-look-at-the-last-lease safety "$served" $longer -DK0=P -DK1=P -DK2=P -DBREAK_LONGEST
	breaks sharers-look-at-the-lease-alone safety "$served" $longer -DK0=W -DK1=R -DK2=W -DBREAK_NOSHORTEST
	breaks sharers-nobody-looks-for-the-dead safety "$soon" $longer -DT1=3 -DBREAK_NOAGAIN
	breaks sharers-who-came-before-is-not-told safety "$soon" $longer -DN=4 -DK0=W -DK1=R -DK2=W -DK3=R -DT1=3 -DT3=3 -DBREAK_NOWORD
}

# --- chase.pml ---

stood='assertion violated been[o]'
once='assertion violated (gave[q]!=whole)'

crossed="-DN=4 -DCROSSED -DAHEAD=2 -DLOOKS=1 -DCANCELS=3 -DRELEASES=2 -DAPART"

chase_small() {
	holds chase safety -DCANCELS=1 -DRELEASES=1 -DLOOKS=1
	holds chase-found liveness -DN=2 -DAPART -DLOSSES=1
}

chase_full() {
	holds chase-all-look safety -DCANCELS=1 -DRELEASES=1
	holds chase-clocks-apart safety -DCANCELS=1 -DRELEASES=1 -DAPART -DLOSSES=1 -DLOOKS=2
	holds chase-same-numbers safety $crossed
	holds chase-found-asked-again liveness -DN=2 -DCANCELS=1 -DWAITS=2
	holds chase-found-of-three liveness
}

chase_deliberate() {
	breaks chase-whoever-finds-it safety "$once" -DN=2 -DBREAK_ANYONE
	breaks chase-no-order-of-equals safety "$once" -DN=2 -DAPART -DBREAK_TIES
	breaks chase-looked-once liveness 'acceptance cycle' -DN=2 -DLOSSES=1 -DBREAK_ONCE
}

chase_deliberate_full() {
	breaks chase-one-round safety "$stood" -DCANCELS=1 -DWAITS=2 -DRELEASES=1 -DAPART -DLOOKS=1 -DBREAK_ONEROUND
	breaks chase-numbers-alone safety "$stood" $crossed -DBREAK_NUMBERS
}

# --- local_handover.pml ---

oneOf='!(((seen>>h)&1))'
theirs='(key==(h+1))'
bounded='(r[i].lost<='
told='(r[q].blind<='
inLine='||pardon[k])'
onceMore='||pardon[(x-1)])'
foremost='(queue&'
higher='>top)'
clean='(some||(key==0))'

local_handover_small() {
	holds local_handover safety -DPROMPT -DCANCELS=1 -DLOSSES=1
	holds local_handover-key-lost safety -DPROMPT -DFLUSHES=1 -DTOKENS
	holds local_handover-wakeup liveness -DPROMPT
}

local_handover_full() {
	# Answers as late as can be.
	holds local_handover-late-answers safety -DTICKS=4
	holds local_handover-late-answers-lost safety -DN=3 -DLOSSES=1
	holds local_handover-late-answers-cancelled safety -DN=3 -DM2=B -DCANCELS=1 -DTICKS=5
	holds local_handover-late-answers-between safety -DN=3 -DM1=B -DLOSSES=1 -DTOKENS -DTICKS=4
	holds local_handover-late-answers-key-lost safety -DFLUSHES=1 -DTICKS=3
	holds local_handover-late-answers-copies safety -DN=3 -DCOPIES=1 -DENDS=1 -DTICKS=4
	# The line.
	holds local_handover-another-between safety -DPROMPT -DM1=B -DCANCELS=1 -DLOSSES=1
	holds local_handover-another-comes-back safety -DPROMPT -DM1=B -DAWAY=1 -DCANCELS=1
	holds local_handover-one-by-one safety -DPROMPT -DMOST=1 -DCANCELS=1 -DLOSSES=1
	holds local_handover-dissolved safety -DPROMPT -DENDS=1 -DLOSSES=1 -DTOKENS
	holds local_handover-refused safety -DPROMPT -DREFUSALS=1 -DENDS=1 -DCANCELS=1
	holds local_handover-copies safety -DPROMPT -DCOPIES=1 -DLOSSES=1
	holds local_handover-copies-another-between safety -DPROMPT -DM1=B -DCOPIES=1 -DCANCELS=1
	# The key goes, or a process.
	holds local_handover-key-deleted safety -DPROMPT -DDELETES=1 -DTOKENS
	holds local_handover-all-lost safety -DPROMPT -DFLUSHES=1 -DCANCELS=1 -DTOKENS
	holds local_handover-all-lost-old-grants safety -DPROMPT -DFLUSHES=1 -DLOSSES=1 -DENDS=1
	holds local_handover-longer-lead safety -DPROMPT -DFLUSHES=1 -DCANCELS=1 -DLEAD=1 -DTTL=3
	holds local_handover-failover safety -DPROMPT -DFAILOVER -DCANCELS=1
	holds local_handover-death safety -DPROMPT -DCRASHES=1 -DLOSSES=1
	# Every waiter is answered.
	holds local_handover-wakeup-lost liveness -DPROMPT -DLOSSES=1
	holds local_handover-wakeup-between liveness -DPROMPT -DM1=B -DCANCELS=1
	holds local_handover-wakeup-dissolved liveness -DPROMPT -DENDS=1
	holds local_handover-wakeup-copies liveness -DPROMPT -DCOPIES=1
	holds local_handover-wakeup-key-deleted liveness -DPROMPT -DDELETES=1
	holds local_handover-wakeup-all-lost liveness -DPROMPT -DFLUSHES=1
	holds local_handover-wakeup-failover liveness -DPROMPT -DFAILOVER
	holds local_handover-wakeup-death liveness -DPROMPT -DCRASHES=1
}

local_handover_deliberate() {
	breaks local_handover-two-at-a-time safety "$oneOf" -DPROMPT -DCANCELS=1 -DBREAK_TWO
	breaks local_handover-without-bound safety "$bounded" -DPROMPT -DFLUSHES=1 -DBREAK_NOLEAD
	breaks local_handover-takes-who-is-not-next safety "$foremost" -DPROMPT -DM1=B -DBREAK_NOHEAD
	breaks local_handover-late-request-counts safety "$inLine" -DPROMPT -DCOPIES=1 -DBREAK_LATE
	breaks local_handover-released-before-all-stand-again safety "$inLine" -DPROMPT -DENDS=1 -DBREAK_EARLYBACK
}

local_handover_deliberate_full() {
	breaks local_handover-whoever-unlocks-releases safety "$theirs" -DPROMPT -DN=3 -DBREAK_RELEASE
	breaks local_handover-is-never-sure safety "$told" -DPROMPT -DFLUSHES=1 -DBREAK_NOTSURE
	breaks local_handover-released-while-it-asks safety "$inLine" -DPROMPT -DBREAK_EARLYEND
	breaks local_handover-served-stay-in-the-line safety "$onceMore" -DPROMPT -DBREAK_STAY
	breaks local_handover-each-its-own-ttl safety "$theirs" -DPROMPT -DLEAD=1 -DTTL=3 -DBREAK_OWNTTL
	breaks local_handover-lease-from-the-answer safety "$theirs" -DTICKS=3 -DBREAK_ANSWERTIME
	breaks local_handover-tokens-counted-on safety "$higher" -DPROMPT -DTOKENS -DBREAK_COUNTON
	breaks local_handover-forgets-whom-it-took safety "$inLine" -DPROMPT -DLOSSES=1 -DBREAK_FORGET
	breaks local_handover-takes-who-looks safety "$onceMore" -DTICKS=3 -DBREAK_ASKED
	breaks local_handover-leaves-what-was-prolonged safety "$clean" -DN=3 -DTICKS=4 -DBREAK_KEPT
	breaks local_handover-gives-back-old-grants safety "$theirs" -DPROMPT -DFLUSHES=1 -DLOSSES=1 -DENDS=1 -DBREAK_OLDGRANT
	breaks local_handover-leaves-them-behind liveness 'acceptance cycle' -DPROMPT -DENDS=1 -DBREAK_LEFT
}

# --- linger.pml ---

oneHolder='((held&&(valid>0)))'
inTime='(waited<='
rises='(fence>highest)'

linger_small() {
	holds linger-plain safety -DSTAY=1
	holds linger-copies safety -DCOPIES=1 -DLOSSES=1
}

linger_full() {
	linger_small
	holds linger-longer-stays safety -DSTAY=2 -DTTL=4 -DTICKS=9 -DBLOCK=3
	holds linger-more-copies safety -DCOPIES=2 -DSTAY=2 -DTTL=4
}

linger_deliberate() {
	breaks linger-though-copies-are-under-way safety "$oneHolder" -DCOPIES=1 -DBREAK_COPIES
	breaks linger-after-the-release safety "$oneHolder" -DBREAK_LATE
	breaks linger-from-the-last-use safety "$inTime" -DSTAY=2 -DTTL=4 -DTICKS=9 -DBREAK_RESTART
	breaks linger-tokens-counted-on safety "$rises" -DBREAK_TOKENS
}

# --- guard.pml ---

overlap='(valid[q]==0)'

guard_small() {
	holds guard-flushes safety -DFLUSHES=2 -DGHOSTS=1
	holds guard-failover safety -DFAILOVERS=1
}

guard_full() {
	guard_small
	holds guard-restarts safety -DRESTARTS=2
	holds guard-fail-back safety -DFAILOVERS=2
	holds guard-all-losses safety -DFLUSHES=1 -DRESTARTS=1 -DFAILOVERS=1
	holds guard-late-requests safety -DFAILOVERS=1 -DGHOSTS=1
	holds guard-longer-leases safety -DFAILOVERS=1 -DTTL=3
	holds guard-three safety -DN=3 -DFAILOVERS=1 -DTTL=1
	holds guard-proof-flush safety -DPROOF -DN=3 -DFLUSHES=1 -DTTL=1
	holds guard-proof-failover safety -DPROOF -DN=3 -DFAILOVERS=1 -DTTL=1
	holds guard-proof-late safety -DPROOF -DRESTARTS=1
}

guard_deliberate() {
	breaks guard-check-first safety "$overlap" -DFLUSHES=1 -DBREAK_CHECKFIRST
	breaks guard-marker-without-id safety "$overlap" -DRESTARTS=1 -DBREAK_NOID
	breaks guard-marker-with-run-id safety "$overlap" -DFAILOVERS=2 -DBREAK_RUNID
	breaks guard-age-remembered safety "$overlap" -DFLUSHES=1 -DBREAK_CACHED
	breaks guard-granted-by-the-check-alone safety "$overlap" -DFLUSHES=1 -DBREAK_CHECKALONE
	breaks guard-proof-without-age safety "$overlap" -DPROOF -DN=3 -DFLUSHES=1 -DTTL=1 -DBREAK_GRANTAGE
	breaks guard-proof-without-id safety "$overlap" -DPROOF -DN=3 -DFAILOVERS=1 -DTTL=1 -DBREAK_GRANTID
}

guard_known() {
	breaks guard-off-flush safety "$overlap" -DFLUSHES=1 -DUNGUARDED
	breaks guard-off-restart safety "$overlap" -DRESTARTS=1 -DUNGUARDED
	breaks guard-off-failover safety "$overlap" -DFAILOVERS=1 -DUNGUARDED
	breaks guard-below-the-ttl safety "$overlap" -DFLUSHES=1 -DMAXTTL=1
	breaks guard-old-master-goes-on safety "$overlap" -DFAILOVERS=1 -DTWOMASTERS
	breaks guard-rollback-in-one-process safety "$overlap" -DRESTARTS=1 -DROLLBACK
	breaks guard-one-value-for-two safety "$overlap" -DFLUSHES=1 -DSAMEVALUE
}

# --- challenge.pml ---

challenge_small() {
	holds challenge-frozen safety -DLOSSES=1
}

challenge_full() {
	challenge_small
	holds challenge-five safety -DN=5 -DTTL=2
	holds challenge-short-leases safety -DTTL=1 -DLOSSES=1
	holds challenge-thawed safety -DTHAW -DTTL=2 -DLOSSES=1
	holds challenge-late-answers safety -DTHAW -DTTL=2 -DGHOSTS=1
	holds challenge-earlier-version safety -DOLD -DTHAW -DTTL=2
}

challenge_deliberate() {
	breaks challenge-only-for-the-head safety '(wasted<=1)' -DBREAK_HEADONLY
	breaks challenge-skips-only-the-front safety '(wasted<=1)' -DBREAK_FRONT
	breaks challenge-answered-only-by-message safety 'wasFrozen' -DLOSSES=1 -DBREAK_MESSAGEONLY
	breaks challenge-announced-to-a-waiter safety 'lease>=valid' -DBREAK_ANNOUNCED
}

for each in ${ONLY:-${models[*]}}; do
	model=$here/$each.pml
	"${each}_$size"
	"${each}_deliberate"
	[ "$size" = full ] || continue
	for more in deliberate_full known; do # not every model has these
		if declare -F "${each}_$more" >/dev/null; then "${each}_$more"; fi
	done
done

if [ "$size" = full ] && [ "${2:-}" = doc ]; then
	doc=$here/README.md
	awk -v rows="$rows" -v only="${ONLY:-}" '
		function model() { return match($2, /^(failover|quorum|sharers|chase|local_handover|linger|guard|challenge)-/) ? substr($2, 1, RLENGTH - 1) : "lock" }
		function write() { while ((getline line < rows) > 0) print line }
		/<!-- measured -->/ { measured = 1 }
		/<!-- \/measured -->/ { write(); measured = 0 }
		measured && /^[|] [a-z]/ && $2 != "name" && (only == "" || model() == only) { write(); next }
		{ print }' "$doc" >"$work/doc" && cp "$work/doc" "$doc"
fi

if [ $failures -gt 0 ]; then
	echo "$failures not as they should be" >&2
	exit 1
fi
echo "all as it should be"
