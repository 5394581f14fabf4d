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

status=0
for file in *.lua; do
	[[ $exempt == *[[:space:]]${file%.lua}[[:space:]]* ]] && continue
	# A fragment shares locals with the scripts that include it, so alone it has undefined and unused names.
	fragment=
	grep -qE "^[[:space:]]*-- include $file" ./*.lua && fragment='--ignore 11. 2..'
	# shellcheck disable=SC2086
	expand "$file" | luacheck - --filename "$file" --no-config --no-color --codes --quiet --std lua51 \
		--max-line-length 125 --read-globals redis cjson cmsgpack struct bit --globals KEYS ARGV $fragment || status=1
done
exit $status
