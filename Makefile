# The recipes are in test/Makefile, and all its targets work from here. make help lists them.

.PHONY: test check check-long adapters bench

test: ## while you work: the library on every topology (50 s)
	@$(MAKE) --no-print-directory -C test $@

check: ## before a merge: all modules and the linters, as in CI's main job (19 minutes)
	@.ci/run

check-long: ## before a release: chaos, mutants, models, other servers and clients (hours)
	@$(MAKE) --no-print-directory -C test $@

adapters bench: # which are also folders
	@$(MAKE) --no-print-directory -C test $@

.DEFAULT:
	@$(MAKE) --no-print-directory -C test $@
