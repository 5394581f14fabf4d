#!/usr/bin/env bash
# Redis 7.2.11 and 8.8.0, cluster: one SUNSUBSCRIBE seems to get two answers, and the
# second depends on the version.
#
# When a slot moves, its subscribers are sent a notice that reads exactly like the answer
# to SUNSUBSCRIBE. A client that leaves the channel before it has read the notice takes it
# for that answer. The real one follows. On 7.2.11 it is MOVED, to a node where the client
# never subscribed, and it stands where the answer to the next command is expected, here a
# PING. On 8.8.0 it is the same confirmation once more. So waiters for a lock cannot tell
# which channels they have by pairing requests with answers.
#
# Needs micromamba; the servers come from conda-forge into a temporary folder.
# Prints what it saw, and fails if that has changed.
set -euo pipefail
dir=$(mktemp -d)
pids=()
trap '[ ${#pids[@]} = 0 ] || kill "${pids[@]}" || :; wait; rm -rf "$dir"' EXIT
free_port() {
	for _ in {1..100}; do
		local p=$((20000 + RANDOM % 12000))
		(: <"/dev/tcp/127.0.0.1/$p") 2>/dev/null || { echo "$p"; return; }
	done
	return 1
}
# await PORT PATTERN COMMAND... asks until the answer fits.
await() {
	for _ in {1..200}; do
		[[ $(redis-cli -p "$1" "${@:3}" 2>&1) != *"$2"* ]] || return 0
		sleep 0.1
	done
	echo "waited in vain: $*" >&2
	return 1
}
# start VERSION OPTION... starts a server, and sets port.
start() {
	[ -d "$dir/$1" ] || micromamba create -q -y -p "$dir/$1" --override-channels -c conda-forge "redis-server==$1" >&2
	PATH=$dir/$1/bin:$PATH
	port=$(free_port)
	mkdir "$dir/$port"
	redis-server --port "$port" --bind 127.0.0.1 --save '' --dir "$dir/$port" "${@:2}" >"$dir/$port/log" &
	pids+=($!)
	await "$port" PONG ping
}

# send COMMAND sends it and a PING, and prints all up to the PING's answer.
send() {
	local line words=()
	printf '%s\r\nPING end\r\n' "$1" >&3
	for _ in {1..40}; do
		read -r -t 20 line <&3
		words+=("${line%$'\r'}")
		[ "$line" != $'end\r' ] || break
	done
	echo "${words[*]}"
}
for version in 7.2.11 8.8.0; do
	bus=$(free_port)
	start "$version" --cluster-enabled yes --cluster-port "$bus"
	new=$port
	start "$version" --cluster-enabled yes --cluster-port "$(free_port)"
	old=$port
	id=$(redis-cli -p "$new" cluster myid)
	slot=$(redis-cli -p "$old" cluster keyslot lock)
	{
		redis-cli -p "$new" cluster addslots 0
		redis-cli -p "$old" cluster addslotsrange 1 16383
		redis-cli -p "$old" cluster meet 127.0.0.1 "$new" "$bus"
	} >/dev/null
	for node in "$old" "$new"; do await "$node" cluster_state:ok cluster info; done
	echo "Redis $version"
	exec 3<>"/dev/tcp/127.0.0.1/$old"
	send 'SSUBSCRIBE lock' >/dev/null
	echo "slot stays: $(send 'SUNSUBSCRIBE lock')"
	{
		send 'SSUBSCRIBE lock'
		redis-cli -p "$new" cluster setslot "$slot" importing "$(redis-cli -p "$old" cluster myid)"
		redis-cli -p "$old" cluster setslot "$slot" migrating "$id"
		for node in "$new" "$old"; do redis-cli -p "$node" cluster setslot "$slot" node "$id"; done
	} >/dev/null
	echo "slot moved: $(send 'SUNSUBSCRIBE lock' | sed "s/$slot 127.0.0.1:$new/SLOT NODE/")"
	exec 3>&-
done >"$dir/seen"
cat "$dir/seen"
diff "$dir/seen" - <<'SEEN'
Redis 7.2.11
slot stays: *3 $12 sunsubscribe $4 lock :0 $3 end
slot moved: *3 $12 sunsubscribe $4 lock :0 -MOVED SLOT NODE $3 end
Redis 8.8.0
slot stays: *3 $12 sunsubscribe $4 lock :0 $3 end
slot moved: *3 $12 sunsubscribe $4 lock :0 *3 $12 sunsubscribe $4 lock :0 $3 end
SEEN
