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
        step: [test, real-time, plain, modules, fake-time, lint]
    runs-on: ubuntu-latest
    timeout-minutes: 60 # with an empty build cache
    container: golang:1.27-bookworm # Debian 12, with Redis 7.0
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          fetch-depth: 0 # the pins and the released commits are in the history
      - run: git config --global --add safe.directory '*'
      - run: .ci/run ${{ matrix.step }}

  linux-386:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - run: git config --global --add safe.directory '*'
      - run: make redis
      - run: GOARCH=386 go test -short ./...

  # Newcomers have this Go, and releases are built with it.
  stable-go:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: stable
      - run: go run ./examples/quickstart
      - run: make test

  arm64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container: golang:1.27-bookworm
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - run: git config --global --add safe.directory '*'
      - run: make --keep-going test real-time plain fake-time

  macos:
    runs-on: macos-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.27"
      - run: brew install redis
      - run: make --keep-going help test real-time plain fake-time

  windows:
    runs-on: windows-latest
    timeout-minutes: 30
    env:
      REDISLOCK_TEST_REQUIRE_REDIS: "" # there is no redis-server for Windows
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.27"
      - run: go test -short ./...
