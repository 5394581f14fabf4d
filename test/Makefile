# The recipes of all targets. README.md says which answers which question; the Makefile above passes each one on.

GO ?= go
export GO
# Without this, a test that finds no redis-server is skipped.
export REDISLOCK_TEST_REQUIRE_REDIS = 1
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
BENCHSTAT = golang.org/x/perf/cmd/benchstat@v0.0.0-20260929162123-406019bb8b68
# The go-redis that make check tests beside the lowest, which is in go.mod. It is fixed, so that no release of go-redis
# changes the result of a commit; make check-long takes the latest.
NEWEST = v9.24.1
ADAPTERS = $(patsubst %/go.mod,%,$(wildcard ../adapters/*/go.mod))
ON_TOP = ../cmd/redislock ../ui ../otel ../examples/booking ../examples/recipes $(ADAPTERS)
LINTED = .. . compat/peers $(ON_TOP) ../bench
# What make test runs of this module. The rest is left to make modules.
LIBRARY = ./integration/... ./model/... ./docs
FOR ?= 20m
JOBS ?= 3
SEEDS ?= 20000
GRAPHS ?= 10000
PROCESSES ?= 300
FUZZTIME ?= 30s
FUZZ = $$all
# With REPORT= the long checks leave the docs as they are.
REPORT = yes
report = $(if $(REPORT),-report $(1))

# Most of a first run is compiling, which takes half as long without debug information and inlining. And the race detector
# leaves two servers alone: miniredis with its Lua, and SQLite. Their atomic operations have to stay calls, which the
# detector sees: the linker may take their copy of generic code, such as that of sync.Map, for the whole program
# (TestRaceDetectorSeesSyncMapOrdering).
UNWATCHED = -dwarf=false -race=false -d=ssa/intrinsics/off
FAST = GOGC=400 GOFLAGS="$$($(GO) env GOFLAGS) '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false \
	'-gcflags=github.com/alicebob/miniredis/...=$(UNWATCHED) -l' \
	'-gcflags=github.com/yuin/gopher-lua/...=$(UNWATCHED)' '-gcflags=modernc.org/...=$(UNWATCHED) -N -l'"

# .ci/run has gotestsum here, to count the tests.
GOTEST ?= $(GO) test
# The tests wait more than they work, so more run at a time than there are cores. make lint runs vet. Property tests draw
# the same cases in every run; make heavy draws others.
RAPID_SEED = 1
TEST = $(FAST) RAPID_SEED=$(RAPID_SEED) $(GOTEST) -race -tags=invariants -vet=off -count=1 -timeout=45m -parallel=4
# $(call each,a b) runs the tests below these folders, a few at a time, and goes on after a failure.
each = $(MAKE) --no-print-directory --keep-going --jobs=3 $(1:%=%/...)

LONG = heavy latest clients servers instances simulate flat deadlocks chaos chaos-guard mutants model bench-test bench-quick

.PHONY: test plain library troubles modules newest lint format luacheck tidy pin release check-long $(LONG) adapters fuzz bench \
	bench-topologies microbench redis cc databases chromium git tools

# The parts of make check.

test: redis cc
	@$(MAKE) --no-print-directory library SHORT=-short

plain:
	@$(FAST) RAPID_SEED=$(RAPID_SEED) tools/plain.sh $(GOTEST) -vet=off ./...

library:
	@(cd .. && $(TEST) -p=6 $(SHORT) ./...); root=$$?; $(TEST) -p=6 $(or $(SHORT),-skip='^TestTroubles$$') $(LIBRARY) && exit $$root

troubles: # the whole table, which the race detector would make five times as slow
	@$(FAST) $(GOTEST) -tags=invariants -vet=off -count=1 -timeout=30m ./integration/troubles

modules: redis cc databases chromium git
	@$(call each,simulation rest compat/peers $(ON_TOP))

rest/...: # of this module
	@$(TEST) $$($(GO) list ./... | grep -vxF "$$($(GO) list $(LIBRARY) ./simulation/...)")

%/...:
	@cd $* && $(TEST) ./...

newest: redis cc
	@compat/clients/with.sh $(NEWEST) $(MAKE) --no-print-directory --keep-going library troubles compat/clients/testdata/multidb/...

format:
	@unformatted=$$(gofmt -l ..); if [ -n "$$unformatted" ]; then echo "not gofmt-ed: $$unformatted"; exit 1; fi

luacheck:
	@$(call need,luacheck,lua-check,Luacheck)
	tools/luacheck.sh

# With -race, the linters use what was compiled for the tests. They are never built with it themselves, which would make
# staticcheck six times as slow. The last line lints the only package that has a file for builds without the tag.
lint: format luacheck cc git
	$(FAST) $(GO) run -race ./compat/release tidy -check
	export $(FAST) && export GOFLAGS="$$GOFLAGS -race -tags=invariants" && failed= && for module in $(LINTED); do \
		(cd $$module && $(GO) vet ./... && $(GO) run -race=false $(STATICCHECK) ./...) || failed="$$failed $$module"; done; \
		[ -z "$$failed" ] || { echo "lint failed in:$$failed"; exit 1; }
	cd .. && export $(FAST) && $(GO) vet -race ./internal/base && $(GO) run $(STATICCHECK) ./internal/base

# Modules and releases: see compat/release/main.go.

tidy: git
	$(GO) run ./compat/release tidy

pin: git
	$(GO) run ./compat/release pin

release: git
	$(GO) run ./compat/release tag $(if $(filter 1,$(APPLY)),-apply) $(VERSION)

# The long checks.

check-long:
	$(MAKE) --keep-going REPORT= $(LONG)

heavy: redis cc
	@$(MAKE) --no-print-directory --keep-going RAPID_SEED=0 library troubles

latest:
	$(MAKE) newest NEWEST=latest

adapters: redis cc databases
	@$(call each,$(ADAPTERS))

instances: redis cc
	for each in cron gocron tusd certmagic goose migrate; do \
		(cd ../adapters/$$each && REDISLOCK_TEST_ROUNDS=100 $(GO) test -race -count=1 -v -run Process ./...) || exit 1; done

chaos: tools
	$(GO) run -race -tags=invariants ./chaos -for $(FOR) -jobs $(JOBS) $(SEED:%=-seed %) $(call report,../docs/reliability.md)

chaos-guard: FOR = 4m
chaos-guard: redis cc
	for guard in off on; do \
		$(GO) run -race -tags=invariants ./chaos -guard $$guard -for $(FOR) -jobs $(JOBS) $(SEED:%=-seed %) || exit 1; done

mutants: redis
	$(GO) run ./mutants -jobs 2 $(if $(RUN),-run '$(RUN)')

model: tools
	model/verify.sh full $(if $(REPORT),doc)

simulate:
	$(call list,./simulation) && $(call match,^TestSeeds$$ ^TestMixes$$ ^TestGuardedMixes$$) && \
		$(GO) test -tags=invariants -timeout 0 -v ./simulation -run '^(TestSeeds|TestMixes)$$' -seeds $(SEEDS) -workers 2 -first $$(date +%s)
	$(GO) test -tags=invariants -timeout 0 -v ./simulation -run '^TestGuardedMixes$$' -seeds $$(($(SEEDS) / 5)) -workers 2 -first $$(date +%s)

flat: redis
	$(GO) run ./tools/flat

deadlocks: redis
	$(GO) test ./integration/sharing -timeout 0 -run '^TestDeadlocks(InRandomGraphs|ThroughProcesses)$$' -graphs $(GRAPHS) -processes $(PROCESSES)

servers: cc
	$(FAST) compat/servers/run.sh $(if $(QUICK),-quick) $(ON)

clients: redis cc
	$(FAST) compat/clients/run.sh $(GOREDIS)

fuzz: # a target is written package:name here, as each package has its own
	cd .. || exit; list=$$($(GO) test -list '^Fuzz' ./... && $(GO) -C test test -list '^Fuzz' ./integration/... && \
		$(GO) -C ui test -list '^Fuzz' ./survey) || { echo "$$list" >&2; exit 1; }; \
	all=$$(echo "$$list" | awk '/^Fuzz/ { names[n++] = $$1 } /^ok/ { for (i = 0; i < n; i++) print $$2 ":" names[i]; n = 0 }'); \
	[ -n "$$all" ] || { echo "there is nothing to fuzz" >&2; exit 1; }; \
	for name in $(FUZZ); do \
		targets=$$(echo "$$all" | grep -E "(^|:)$$name$$") || { echo "no target is called $$name" >&2; exit 1; }; \
		for target in $$targets; do \
			dir=.$${target#*/redislock/redislock}; $(GO) -C "$${dir%:*}" test -run '^$$' -fuzz "^$${target#*:}$$" -fuzztime $(FUZZTIME) . || exit 1; done; done

# Measurements.

# Three rounds are too few for benchstat's usual confidence of 95 %.
FIGURES = $(GO) run $(BENCHSTAT) -col /lib -confidence 0.75 results.txt >figures.txt

bench-test: redis cc
	@$(call each,../bench)

bench: redis
	cd ../bench && $(GO) run . -out . -report ../docs/performance.md -plots ../docs/performance && $(FIGURES)

bench-topologies: redis
	cd ../bench && $(GO) run . -run '^(quorum|cluster)/' -merge -out . -report ../docs/performance.md && $(FIGURES)

bench-quick: redis
	cd ../bench && $(GO) run . -quick

microbench: redis
	$(GO) test -run '^$$' -bench . -count 6 -p 1 ./integration/...

# Debian and Ubuntu: installs what is missing. Elsewhere: says what to do.
need = command -v $(1) >/dev/null || { \
	command -v apt-get >/dev/null || { echo "$(1) is missing: install $(3)" >&2; exit 1; }; \
	sudo=; [ "$$(id -u)" = 0 ] || sudo=sudo; \
	$$sudo apt-get update && $$sudo env DEBIAN_FRONTEND=noninteractive apt-get install -y $(2); }

# Shell: $$all is what tests and fuzz targets a package has; and all of these words match some of it, or it is an error.
list = all=$$($(GO) test -list . $(1) | grep -E '^(Test|Fuzz)') || { echo "$(1): no tests" >&2; exit 1; }
match = for word in $(1); do echo "$$all" | grep -q "$$word" || { echo "no test is called $$word" >&2; exit 1; }; done

redis:
	@$(call need,redis-server,redis-server,Redis 6.2 or newer)
	@redis-server --version

cc: # the race detector needs one
	@$(call need,cc,gcc libc6-dev,a C compiler)

databases: # for test/compat/fence and the adapters for migrations; Debian has their servers out of the way of most users
	@PATH="$$PATH:$$(echo /usr/lib/postgresql/*/bin | tr ' ' :)"; $(call need,initdb,postgresql,PostgreSQL)
	@PATH="$$PATH:/usr/sbin"; $(call need,mariadbd,mariadb-server-core,MariaDB)
	@PATH="$$PATH:/usr/sbin"; $(call need,pgbouncer,pgbouncer,PgBouncer)

chromium: # for the page
	@$(call need,chromium,chromium,Chromium)

git:
	@$(call need,git,git,Git)

tools: redis cc
	@$(call need,spin,spin,Spin (spinroot.com))
