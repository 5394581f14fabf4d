# make test         go test -race -short for the library, here and in test/; installs what they need (Debian, Ubuntu)
# make lint         gofmt, go mod tidy, vet and staticcheck in all modules; luacheck
# make check        what CI runs: the same checks for every commit, on every day
# make check-long   chaos, mutants, models, other servers and clients, the benchmark: hours
# make simulate     thousands of seeds in fake time; SEEDS=100000
# make bench-quick  a short form of the benchmark
# make tidy         go mod tidy in all modules
# make pin          commits that the other modules require the library as it is now
# make release      VERSION=v0.1.0 shows how all modules would be tagged; APPLY=1 does it
#
# The recipes are in test/Makefile. Its other targets, which test/README.md lists, work from here too.

.PHONY: test check adapters bench

test adapters bench: # which are also folders
	@$(MAKE) --no-print-directory -C test $@

check:
	@.ci/run

.DEFAULT:
	@$(MAKE) --no-print-directory -C test $@
