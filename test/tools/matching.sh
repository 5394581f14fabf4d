#!/usr/bin/env bash
# matching.sh REGEXP prints a pattern for -run or -skip, which names the integration tests with a line that matches.
# The helpers that follow a test count as a part of it.
set -euo pipefail
trap 'echo "("' ERR # make ignores the exit code, but go test refuses this pattern
cd "$(dirname "$0")/../integration"
REGEXP=$1 awk '
	FNR == 1 { name = "" }
	/^func (Test|Fuzz)/ { name = substr($2, 1, index($2, "(") - 1) }
	name != "" && $0 ~ ENVIRON["REGEXP"] { names = names bar name; bar = "|"; name = "" }
	END { print "^(" names ")$" }' ./*/*_test.go
