#!/usr/bin/env bash
# plain.sh COMMAND...: runs a command as on a machine that has only Go, without redis-server or a C compiler. It runs in
# a copy of the files of the library's zip, which lacks the history and the nested modules. With -trimpath, the build
# cache serves whatever folder that copy is in.
set -euo pipefail
cd "$(dirname "$0")/../.."
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
tar -c --exclude=./.git . | tar -x -C "$copy"
cd "$copy"
nested=$(find . -mindepth 2 -name go.mod)
for file in $nested; do
	rm -rf "$(dirname "$file")"
done
program=$(command -v "$1")
shift
env -u REDISLOCK_TEST_REQUIRE_REDIS PATH="$("${GO:-go}" env GOROOT)/bin" CGO_ENABLED=0 GOFLAGS="${GOFLAGS-} -trimpath" \
	"$program" "$@"
