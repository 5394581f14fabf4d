#!/usr/bin/env bash
# Runs the tests on servers of other kinds and versions than the machine's own.
#
#	test/compat/servers/run.sh [-quick] [NAME... | here]
#
# Names are those of the table below; without any, all are run, one after the other. On each
# server it runs the tests of the library (with few of the kinds of clients), the scripts against
# their model, and a short chaos run. With -quick the tests are those of the suite alone, without the
# variants of topologies that ask nothing new of a server. What a server below 7.0 cannot have is
# left out, and said. On Kvrocks and through proxies it runs the suite alone.
#
# "here" is the redis-server that is found in PATH.
#
# What is missing is unpacked into SERVERS (default: redislock-servers in the user's cache).
# Nothing of the machine's own is changed. Some come from Debian's other suites, with their
# libraries, to be run by their own dynamic linker: that takes apt-get, of Debian. Others come from
# conda-forge, which takes micromamba.
set -euo pipefail
cd "$(dirname "$0")/../../.."
cache=${SERVERS:-${XDG_CACHE_HOME:-$HOME/.cache}/redislock-servers}

# name, suite of Debian, package, program; or name, conda, package
servers='
redict7 forky  redict-tools redict-check-rdb
redis60 bullseye redis-tools redis-check-rdb
redis6  conda  redis-server=6.2.6
redis72 conda  redis-server=7.2.4
redis74 conda  redis-server=7.4.7
redis8  forky  redis-tools  redis-check-rdb
redis88 conda  redis-server=8.8.0
valkey8 trixie valkey-tools valkey-check-rdb
valkey9 forky  valkey-tools valkey-check-rdb
kvrocks conda  kvrocks=2.14.0
haproxy bookworm haproxy haproxy
twemproxy bookworm nutcracker nutcracker
'

# program NAME prints what the server is called. One that is no redis-server has a test of its own.
program() {
	case $1 in
	kvrocks | haproxy) echo "$1" ;;
	twemproxy) echo nutcracker ;;
	*) echo redis-server ;;
	esac
}

line() { echo "$servers" | awk -v name="$1" '$1 == name'; }

install() {
	if [ "$2" = conda ]; then
		install_conda "$1" "$3"
	else
		install_debian "$@"
	fi
}

install_conda() {
	local name=$1 package=$2 root=$cache/conda/$2 called
	called=$(program "$name")
	if ! [ -e "$root/bin/$called" ]; then
		command -v micromamba >/dev/null || { echo "to install $name takes micromamba, of conda-forge" >&2; return 1; }
		micromamba create -q -y -p "$root" --override-channels -c conda-forge "$package"
	fi
	mkdir -p "$cache/$name"
	ln -sf "$root/bin/$called" "$cache/$name/$called"
}

install_debian() {
	local name=$1 suite=$2 package=$3 program=$4 root=$cache/$2 called bin=usr/sbin
	called=$(program "$name")
	[ "$called" != redis-server ] || bin=usr/bin
	if ! [ -e "$root/$bin/$program" ]; then
		command -v apt-get >/dev/null || { echo "to install $name takes apt-get, of Debian" >&2; return 1; }
		mkdir -p "$root"/apt/{state/lists/partial,cache/archives/partial}
		echo "deb http://deb.debian.org/debian $suite main" >"$root/apt/sources.list"
		apt() {
			apt-get -qq -o Dir::State="$root/apt/state" -o Dir::State::status=/dev/null -o Dir::Cache="$root/apt/cache" \
				-o Dir::Etc::sourcelist="$root/apt/sources.list" -o Dir::Etc::sourceparts=- -o APT::Sandbox::User= "$@"
		}
		apt update
		apt install --download-only --no-install-recommends -y "$package" >/dev/null
		for package in "$root"/apt/cache/archives/*.deb; do dpkg-deb -x "$package" "$root"; done
	fi
	mkdir -p "$cache/$name"
	# One program is server and checker, by the name that it is called by.
	ln -f "$root/$bin/$program" "$cache/$name/server"
	local libraries=$root/usr/lib/x86_64-linux-gnu
	[ -e "$libraries/ld-linux-x86-64.so.2" ] || libraries=$root/lib/x86_64-linux-gnu # before /usr was merged
	cat >"$cache/$name/$called" <<-SERVER
		#!/usr/bin/env bash
		exec "$libraries/ld-linux-x86-64.so.2" \\
			--library-path "$libraries:$root/usr/lib/x86_64-linux-gnu" "$cache/$name/server" "\$@"
	SERVER
	chmod +x "$cache/$name/$called"
}

# What takes sharded channels, or the record of an append-only file of several parts:
# Redis has both from 7.0 on.
sharded='Cluster|./[Cc]luster'

# Clients for which it matters what the server is. The others have a command of their own: make clients.
clients='^(TestDatabaseOfACluster|TestSuiteOfClients)$/^(cluster-database|failover-cluster|tls)$'
export REDISLOCK_TEST_CLIENTS=1/1 # from which these are chosen

# Variants of topologies that differ only in what the library does. A quick run leaves them out.
variants='^TestSuite$/^(prefix|quorum-one-down|quorum-one-hung)$'

# The short chaos run: what depends on the server most, on each kind of site.
faults='^(none|Cluster: planned failover|Sentinel: kill -9 of the master|quorum: kill -9 of a node)$'

quick=
if [ "${1-}" = -quick ]; then quick=1; shift; fi
all=$(echo "$servers" | awk 'NF { print $1 }')
[ $# -gt 0 ] || set -- $all
failed=()
for name; do
	path=$PATH
	if [ "$name" != here ]; then
		[ -n "$(line "$name")" ] || { echo "$name is none of:" $all here >&2; exit 2; }
		# shellcheck disable=SC2046
		install $(line "$name")
		path=$cache/$name:$PATH
	fi
	on() { PATH=$path "$@" || failed+=("$name: $*"); }
	if [ "$(program "$name")" != redis-server ]; then
		on env REDISLOCK_TEST_PROGRAM="$cache/$name/$(program "$name")" \
			go -C test test -vet=off -race -tags=invariants -count 1 -run '^TestOtherServer.+' ./integration/suite
		continue
	fi
	version=$(PATH=$path redis-server --version)
	echo "$version"
	if [[ $version =~ v=([0-9]+)\. ]] && [ "${BASH_REMATCH[1]}" -lt 7 ]; then
		echo "left out, as it takes 7.0: chaos, and tests called like $sharded"
		if [[ $version == *v=6.0.* ]]; then
			echo "left out, as they take settings of 6.2: the imitated endpoint before shards, and all tests but the suite"
			on go -C test test -vet=off -race -tags=invariants -count 1 -run '^TestSuite$' -skip "$variants|$sharded|./sharded-endpoint" ./integration/suite
		elif [ -n "$quick" ]; then
			on go -C test test -vet=off -race -tags=invariants -count 1 -run '^TestSuite$' -skip "$variants|$sharded" ./integration/suite
		else
			on go test -vet=off -race -tags=invariants -count 1 -skip "$sharded" ./...
			on go -C test test -vet=off -race -tags=invariants -count 1 -p 4 -parallel 4 -timeout 20m -skip "^TestSuiteOfClients$|^TestTroubles$|$sharded" ./integration/...
		fi
		on go -C test test -vet=off -race -tags=invariants -count 1 ./model/scripts
		continue
	elif [ -n "$quick" ]; then
		on go -C test test -vet=off -race -tags=invariants -count 1 -run "^TestSuite$|$clients" -skip "$variants" ./integration/suite
		on go -C test test -vet=off -race -tags=invariants -count 1 ./model/scripts
	else
		on go test -vet=off -race -tags=invariants -count 1 ./...
		on go -C test test -vet=off -race -tags=invariants -count 1 -p 4 -parallel 4 -timeout 20m -skip '^TestSuiteOfClients$|^TestTroubles$' ./integration/...
		on go -C test test -vet=off -race -tags=invariants -count 1 -run "$clients" ./integration/suite
		on go -C test test -vet=off -race -tags=invariants -count 1 ./model/scripts ./chaos/aof ./chaos/check
	fi
	on go -C test run -race -tags=invariants ./chaos -for 30s -seed 1 -fault "$faults"
done
if [ ${#failed[@]} -gt 0 ]; then
	printf 'FAILED on %s\n' "${failed[@]}" >&2
	exit 1
fi
