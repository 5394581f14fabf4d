# make test     installs what is missing and runs the tests, except the heavy ones, which it names; it goes on after
#               those that fail, and says at the end which did. With SCOPE= it leaves out no package of its modules
# make check    what CI runs: format, vet, staticcheck, all tests of the library, and short forms of what follows. Each day
#               it takes another third of the adapters or else the benchmark, another thirtieth of the mutants, another
#               sixth of the faults of chaos, another model and another server; DAY=20813 repeats the choices of that
#               day, counted from 1970
# make lint     format, vet, staticcheck, that all go.mod are tidy, adapters included, and that all mutants compile
# make adapters tests all adapters with their frameworks, which take long to build
# make bench-test  tests the benchmark, whose peers take long to build
# make instances  adapters in their frameworks, in three processes each, and five that migrate: 1,000 runs of jobs,
#               100 uploads, certificates and databases
# make chaos    real processes, a real Redis, real faults; FOR=1h, SEED=42, JOBS=1 for one fault at a time; writes docs/reliability.md
# make together readers, writers, permits and several keys between processes, in figures; writes docs/reliability.md
# make mutants  breaks the library in many ways, and demands that a test notices each
# make planted  has the chaos run find some of these within two minutes each; writes docs/reliability.md
# make model    searches all states of the model of the protocol; writes docs/model.md
# make simulate thousands of seeds in fake time; SEEDS=100000
# make deadlocks  random graphs of who waits for whom, against what was true; GRAPHS=10000 in fake time, and
#               PROCESSES=300 with real processes
# make servers  all tests on other servers and versions, which it installs; ON="redis8 valkey9", QUICK=1; docs/servers.md
# make clients  the suite with all kinds of clients, on the lowest and the newest go-redis; GOREDIS=v9.24.0; docs/servers.md
# make newest   the tests of the root module and the integration tests with the newest go-redis
# make soak     chaos, simulation, tests that live on chance, scripts and fuzzing in turn, for hours; FOR=8h, SERVERS=folder
# make fuzz     fuzzes each target for a while, or some: FUZZ="FuzzKeys FuzzFlags"
# make bench    compares with other libraries, and the commit EARLIER, in 70 to 90 minutes; writes bench/results.*, docs/performance.md and its plots
# make bench-topologies  quorums and clusters alone, in 12 minutes; the rest of those files stays
# make bench-quick  a short form, to see that it works; writes nothing
# make microbench   measures the hot paths, for benchstat

GO ?= go
STATICCHECK = honnef.co/go/tools/cmd/staticcheck@v0.8.2
MODULES = cmd/redislock test bench examples/booking examples/recipes ui . otel
ADAPTERS = $(patsubst %/go.mod,%,$(wildcard adapters/*/go.mod)) # whose frameworks take long to build
TESTED = $(filter-out bench,$(MODULES)) # it has many dependencies
# Left to make check: the modules on top of the library, the simulation, and the tests of the test tools.
SCOPE = -leave '/(cmd/redislock|otel|ui|examples/(booking|recipes)|redisserver|test/(fence|simulation|all|aof|chaos|check|mutants|sharers))$$'
LINTED = $(MODULES) $(ADAPTERS)
FOR ?= 20m
JOBS ?= 3
SEEDS ?= 20000
GRAPHS ?= 10000
PROCESSES ?= 300
EARLIER ?= 8fb6be4
FUZZTIME ?= 30s
FUZZ = $$all

# Most of a first test run is compiling. So programs with the race detector are built without debug information and
# inlining, the integration tests are not optimized, and the detector leaves two servers alone: miniredis with its Lua,
# and SQLite. Their atomic operations have to stay calls, which the detector sees: the linker may take their copy of
# generic code, such as that of sync.Map, for the whole program (TestRaceDetectorSeesWhatASyncMapOrders).
UNWATCHED = -dwarf=false -race=false -d=ssa/intrinsics/off
FAST = GOGC=400 GOFLAGS="$$($(GO) env GOFLAGS) '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false \
	'-gcflags=github.com/redislock/redislock/test/integration=-dwarf=false -N -l' \
	'-gcflags=github.com/alicebob/miniredis/...=$(UNWATCHED) -l' \
	'-gcflags=github.com/yuin/gopher-lua/...=$(UNWATCHED)' '-gcflags=modernc.org/...=$(UNWATCHED) -N -l'"

.PHONY: test adapters instances check check-in-real-time check-lint check-by-search format lint redis cc databases chromium tools chaos together mutants planted model simulate deadlocks servers clients newest soak fuzz bench bench-test bench-topologies bench-quick microbench

test: redis cc
	@$(if $(findstring -leave,$(SCOPE)),,$(MAKE) -s databases)
	cd test && $(FAST) GO=$(GO) $(GO) run -race ./all $(SCOPE) $(TESTED:%=../%)

adapters: redis cc
	cd test && $(FAST) GO=$(GO) $(GO) run -race ./all $(ADAPTERS:%=../%)

bench-test: redis cc
	cd test && $(FAST) GO=$(GO) $(GO) run -race ./all -heavy ../bench

instances: redis cc
	for each in cron gocron tusd certmagic goose migrate; do \
		(cd adapters/$$each && REDISLOCK_TEST_ROUNDS=100 $(GO) test -race -count=1 -v -run Process .) || exit 1; done

# Days since 1970. It is read once, so a run that lasts beyond midnight stays with its day.
export DAY := $(or $(DAY),$(shell echo $$(($$(date +%s) / 86400))))

# Shell: of so many parts another each day, such as 2/6.
share = $$(($(DAY) % $(1) + 1))/$(1)

# The modules that take long to build take turns: a third of the adapters on three days of four, and then the benchmark.
TURN = $(or $(shell n=0; for each in $(ADAPTERS); do [ $$((n % 3)) -eq $$(($(DAY) % 4)) ] && echo $$each; n=$$((n + 1)); done),bench)

check: SCOPE = -heavy -jobs 4
check: TESTED := $(TESTED) $(TURN)
check: LINTED = $(TESTED)
check: export GOGC = 400
check: export REDISLOCK_TEST_CLIENTS = $(shell echo $(call share,6))
check: format tools chromium test
	$(MAKE) -j3 -Oline check-in-real-time check-lint check-by-search LINTED="$(LINTED)"

# These wait much of the time, and need a processor promptly when they do not.
check-in-real-time:
	cd test && $(FAST) $(GO) run -race ./chaos -for 45s -jobs 2 -seed 1 -share $(call share,6)
	$(FAST) test/servers/run.sh -quick today
	cd test && $(FAST) $(GO) run ./mutants -jobs 2 -share $(call share,30)

# The next two only compute, so they give way, though not so far that a busy machine starves them.
# With -race, the linters use what was compiled for the tests.
check-lint:
	export $(FAST) && GOFLAGS="$$GOFLAGS -race" nice -n 5 $(MAKE) lint

# The model comes first, so that the simulation finds what was compiled for the linters. The tests have run its first 150 seeds.
check-by-search:
	ONLY=today nice -n 5 test/model/verify.sh small
	cd test && $(FAST) nice -n 5 $(GO) test -count=1 -vet=off ./simulation -run '^TestSeeds$$' -first 151 -seeds 450

format:
	@unformatted=$$(gofmt -l .); if [ -n "$$unformatted" ]; then echo "not gofmt-ed: $$unformatted"; exit 1; fi

# The linters themselves are never built with the race detector, which would make staticcheck six times as slow.
lint: format
	for module in $(filter-out bench,$(LINTED)); do (cd $$module && $(GO) mod tidy -diff) || exit 1; done # of bench see its README
	for module in $(LINTED); do (cd $$module && $(GO) vet ./... && $(GO) run -race=false $(STATICCHECK) ./...) || exit 1; done
	cd test && $(GO) run -race=false ./mutants -check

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

databases: # for test/fence; Debian has their servers out of the way of most users
	@PATH="$$PATH:$$(echo /usr/lib/postgresql/*/bin | tr ' ' :)"; $(call need,initdb,postgresql,PostgreSQL)
	@PATH="$$PATH:/usr/sbin"; $(call need,mariadbd,mariadb-server-core,MariaDB)

chromium: # for the page
	@$(call need,chromium,chromium,Chromium)

tools: redis cc
	@$(call need,spin,spin,Spin (spinroot.com))

chaos: tools
	cd test && $(GO) run -race ./chaos -for $(FOR) -jobs $(JOBS) $(SEED:%=-seed %) -report ../docs/reliability.md

together: redis
	cd test && $(GO) run ./together -report ../docs/reliability.md

mutants: redis
	cd test && $(FAST) $(GO) run ./mutants -jobs 2

planted: redis
	cd test && $(GO) run ./mutants -jobs 3 -chaos 2m -report ../docs/reliability.md

model: tools
	test/model/verify.sh full doc

simulate:
	cd test && $(call list,./simulation) && $(call match,^TestSeeds$$) && \
		$(GO) test -timeout 0 -v ./simulation -run '^TestSeeds$$' -seeds $(SEEDS) -first $$(date +%s)

deadlocks: redis
	$(GO) -C test test -timeout 0 -run '^TestDeadlocks(InRandomGraphs|ThroughProcesses)$$' -graphs $(GRAPHS) -processes $(PROCESSES) ./integration

servers: cc
	$(FAST) test/servers/run.sh $(if $(QUICK),-quick) $(ON)

clients: redis cc
	$(FAST) test/clients/run.sh $(GOREDIS)

newest: redis cc
	cd test && temp=$$(mktemp -d) && trap 'rm -rf "$$temp"' EXIT && $(GO) build -o "$$temp/all" ./all && \
		for tests in .:integration ..:.; do (cd $${tests%:*} && cp go.mod go.sum "$$temp" && \
			$(GO) get -modfile="$$temp/go.mod" github.com/redis/go-redis/v9@latest && \
			GO=$(GO) GOFLAGS=-modfile="$$temp/go.mod" "$$temp/all" -heavy -skip '^TestSuiteOfClients$$' $${tests#*:}) || exit 1; done

soak: FOR = 1h
soak: redis cc
	cd test && $(GO) run ./soak -for $(FOR) $(SEED:%=-seed %) $(SERVERS:%=-servers %) -report ../docs/reliability.md

fuzz: # a target is written package:name here, as each package has its own
	list=$$($(GO) test -list '^Fuzz' ./... && $(GO) -C test test -list '^Fuzz' ./integration) || { echo "$$list" >&2; exit 1; }; \
	all=$$(echo "$$list" | awk '/^Fuzz/ { names[n++] = $$1 } /^ok/ { for (i = 0; i < n; i++) print $$2 ":" names[i]; n = 0 }'); \
	[ -n "$$all" ] || { echo "there is nothing to fuzz" >&2; exit 1; }; \
	for name in $(FUZZ); do \
		targets=$$(echo "$$all" | grep -E "(^|:)$$name$$") || { echo "no target is called $$name" >&2; exit 1; }; \
		for target in $$targets; do \
			dir=.$${target#*/redislock/redislock}; $(GO) -C "$${dir%:*}" test -run '^$$' -fuzz "^$${target#*:}$$" -fuzztime $(FUZZTIME) . || exit 1; done; done

bench: redis
	bench/earlier.sh $(EARLIER) -for 700ms -run-off 90s -out . -report ../docs/performance.md -plots ../docs/performance

bench-topologies: redis
	bench/earlier.sh $(EARLIER) -for 700ms -run-off 90s -run '^(quorum|cluster)/' -merge -out . -report ../docs/performance.md

bench-quick: redis
	cd bench && $(GO) run . -quick

microbench: redis
	$(GO) -C test test -run '^$$' -bench . -count 6 ./integration
