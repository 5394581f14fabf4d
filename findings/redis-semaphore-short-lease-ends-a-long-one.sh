#!/usr/bin/env bash
# redis-semaphore 5.8.0 (npm), ioredis 5.11.1, Redis 7.2.11: a permit taken for ten minutes
# is gone after two seconds, because somebody else wants one for a second.
#
# With a Mutex, lockTimeout is the holder's own lease. A Semaphore has the same option, but
# stores only when a permit was taken or renewed, and each newcomer judges all holders by
# its own lockTimeout. So where a quick and a slow job share a semaphore, or a new release
# of a program shortens the timeout, a semaphore for one has two holders, with one clock
# and no fault. The first is not told before its next renewal, due after eight minutes.
#
# Needs node, npm and micromamba; the packages go into a temporary folder.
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

start 7.2.11
cd "$dir"
npm install --silent --prefix . --ignore-scripts --no-audit redis-semaphore@5.8.0 ioredis@5.11.1
node - "$port" <<'JS' | tee seen
const Redis = require('ioredis')
const { Mutex, Semaphore } = require('redis-semaphore')
const { setTimeout: sleep } = require('timers/promises')

const client = new Redis(Number(process.argv[2]), '127.0.0.1')
async function show(name, make) {
  const first = make({ lockTimeout: 600000 })
  await first.acquire()
  await sleep(2000)
  for (const lockTimeout of [600000, 1000]) {
    const second = make({ lockTimeout, acquireAttemptsLimit: 1 })
    const got = await second.tryAcquire()
    console.log(`${name}, second asks for ${lockTimeout} ms: gets it ${got}, first says it holds ${first.isAcquired}`)
    await second.release()
  }
  await first.release()
}
show('Mutex', options => new Mutex(client, 'job', options))
  .then(() => show('Semaphore of 1', options => new Semaphore(client, 'job', 1, options)))
  .finally(() => client.disconnect())
JS
diff seen - <<'SEEN'
Mutex, second asks for 600000 ms: gets it false, first says it holds true
Mutex, second asks for 1000 ms: gets it false, first says it holds true
Semaphore of 1, second asks for 600000 ms: gets it false, first says it holds true
Semaphore of 1, second asks for 1000 ms: gets it true, first says it holds true
SEEN
