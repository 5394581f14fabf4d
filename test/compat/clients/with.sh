#!/usr/bin/env bash
# Runs a command for which the library and its tests are built with another version of go-redis.
#
#	test/compat/clients/with.sh v9.24.1|latest COMMAND...
#
# Nothing of the repository is changed: the version is in a go.work in a temporary folder.
set -euo pipefail
[ $# -gt 1 ] || { sed -n '4s/^#.//p' "$0" >&2; exit 2; }
root=$(cd "$(dirname "$0")/../../.." && pwd)
temp=$(mktemp -d)
trap 'rm -rf "$temp"' EXIT
go=${GO:-go} client=github.com/redis/go-redis/v9
version=$("$go" -C "$temp" list -m -f '{{.Version}}' "$client@$1")
export GOWORK=$temp/go.work
"$go" work init "$root" "$root/test"
"$go" work edit -replace "$client=$client@$version"
"$go" -C "$root" list -deps -test ./... ./test/... >/dev/null # records the checksums, before several commands would
echo "go-redis $version"
"${@:2}"
