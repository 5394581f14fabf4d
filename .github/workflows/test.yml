name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

env:
  REDISLOCK_TEST_REQUIRE_REDIS: 1 # also for the steps without make

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        step: [test, plain, modules, newest, lint]
    runs-on: ubuntu-latest
    timeout-minutes: 60 # with an empty build cache
    container: golang:1.26-bookworm # Debian 12, with Redis 7.0
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the pins and the released commits are in the history
      - run: git config --global --add safe.directory '*'
      - run: .ci/run ${{ matrix.step }}

  lowest-go:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    container: golang:1.25-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: git config --global --add safe.directory '*'
      - run: make redis
      - run: go test -race -short ./...
