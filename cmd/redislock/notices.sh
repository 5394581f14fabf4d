#!/usr/bin/env bash
# Prints the licence notices of Go and of the other projects' modules that are linked into the command, on any system
# that gets an archive. The live page's assets are this project's own, so its LICENSE covers them.
set -euo pipefail
cd "$(dirname "$0")"

# packages prints a line for each linked package: its module or Go, the root folder of that, and its own folder.
packages() {
	local format="{{with .Module}}{{.Path}} {{.Version}}|{{.Dir}}{{else}}Go|$(go env GOROOT){{end}}|{{.Dir}}"
	for target in {linux,darwin}/{amd64,arm64}; do
		CGO_ENABLED=0 GOOS=${target%/*} GOARCH=${target#*/} go list -deps -f "$format" . || return
	done
}

# notices reads those lines, and prints a title and a file for each notice from a package's folder up to the root.
notices() {
	while IFS='|' read -r name root folder; do
		local found=
		while [[ $folder == "$root"* ]]; do
			for file in "$folder"/{LICEN[CS]E,COPYING,NOTICE,PATENTS}*; do
				[[ -f $file ]] && echo "$name: ${file#"$root"/}|$file" && found=yes
			done
			folder=${folder%/*}
		done
		[[ $found ]] || { echo "$name has no licence in $root" >&2 && return 1; }
	done
}

echo "redislock contains the following software."
packages | grep -v '^github.com/redislock/' | notices | LC_ALL=C sort -u | while IFS='|' read -r title file; do
	printf '\n======== %s\n\n' "$title"
	cat "$file"
done
