# The recipes are in test/Makefile, and all its targets work from here. make help lists them.

.PHONY: test check adapters bench

test adapters bench: # which are also folders
	@$(MAKE) --no-print-directory -C test $@

check: ## what CI runs: test, slow, plain, modules, newest and lint
	@.ci/run

.DEFAULT:
	@$(MAKE) --no-print-directory -C test $@
