#!/usr/bin/env bash
# Runs luacheck on the Lua files in internal/protocol/lua, or in the given folder, except for those in $exempt.
set -euo pipefail
shopt -s nullglob
cd "${1:-$(dirname "$0")/../../internal/protocol/lua}"

# Never add a name here: new files have to pass.
exempt=' acquire break broken check clock confirm convert describe draw echo erase extend free full grant handover holders
	hurry inspect join keep leader limit linger listens local_handover member poll probe proclaim raise release replica rest
	resume retract ring sharing take tell try vote '

# expand prints a file with each include replaced by one line of code, so that warnings have the file's own line numbers.
# In that line, only syntax errors and undefined names count: they show that the fragment lacks something that it needs.
expand() {
	local line code
	while IFS= read -r line || [ -n "$line" ]; do
		if [[ $line =~ ^[[:space:]]*--\ include\ ([^[:space:]]+) ]]; then
			code=$(expand "${BASH_REMATCH[1]}" | sed -E 's/^[[:space:]]*--.*//; s/ -- .*//' | tr '\n' ' ') || return
			line="$code -- luacheck: ignore 2.. 3.. 4.. 5.. 6.."
		fi
		printf '%s\n' "$line"
	done <"$1"
}

# check runs luacheck on a file, with further options.
check() {
	expand "$1" | luacheck - --filename "$1" --no-config --no-color --codes --quiet --std lua51 \
		--max-line-length 125 --read-globals redis cjson cmsgpack struct bit --globals KEYS ARGV "${@:2}"
}

# includers prints the files that include a file.
includers() { grep -lE -- "^[[:space:]]*-- include $1" *.lua || true; }

# undefined prints a pattern of luacheck for each undefined name in the scripts of which a file is a part.
undefined() {
	local files file
	files=$(includers "$1")
	for file in $files; do
		undefined "$file"
	done
	[ -n "$files" ] || { check "$1" --only 11. || true; } | sed -nE "s|.*\(W11.\).*'(.+)'.*|11./\1|p"
}

status=0
for file in *.lua; do
	[[ $exempt == *[[:space:]]${file%.lua}[[:space:]]* ]] && continue
	if [ -z "$(includers "$file")" ]; then
		check "$file" || status=1
		continue
	fi
	# A fragment shares locals with the scripts that include it, so alone it has undefined and unused names. Those that
	# such a script does not define either are mistakes.
	check "$file" --ignore 11. 2.. || status=1
	names=$(undefined "$file")
	# shellcheck disable=SC2086
	[ -z "$names" ] || check "$file" --only $names || status=1
done
exit $status
