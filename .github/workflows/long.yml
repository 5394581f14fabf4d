name: long

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

env:
  REDISLOCK_TEST_REQUIRE_REDIS: 1 # also for the steps without make

jobs:
  # The parts of make check-long, but for the mutants, which are repaired and run for each release. The servers that
  # neither this job nor the next names are also left to that run.
  long:
    strategy:
      fail-fast: false
      matrix:
        targets:
          - heavy troubles latest
          - all-modules
          - cross-vet
          - every-release
          - clients
          - servers ON="redict7 haproxy twemproxy"
          - instances deadlocks
          - simulate
          - flat
          - remedies
          - chaos chaos-guard
          - model
          - tools-test bench-test bench-quick
        include:
          - targets: partitions
            options: --cap-add=SYS_ADMIN --cap-add=NET_ADMIN # for unshare and nft, without which it fails
    runs-on: ubuntu-latest
    timeout-minutes: 240
    container:
      image: golang:1.27-bookworm
      options: ${{ matrix.options }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory '*'
      - run: make --keep-going REPORT= ${{ matrix.targets }}

  # All tests on each server, in the container that has it.
  servers:
    strategy:
      fail-fast: false
      matrix:
        image:
          - redis:6.2
          - redis:7.2
          - redis:7.4
          - redis:8.0
          - redis:8.2
          - valkey/valkey:8.1
          - valkey/valkey:9.1
    runs-on: ubuntu-latest
    timeout-minutes: 60
    container: ${{ matrix.image }}
    steps:
      - run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates gcc git libc6-dev make
          for name in server sentinel cli; do
            command -v "redis-$name" || ln -s "$(command -v "valkey-$name")" "/usr/local/bin/redis-$name"
          done
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - run: git config --global --add safe.directory '*'
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.27"
      - run: test/compat/servers/run.sh here

  vulnerabilities:
    strategy:
      fail-fast: false
      matrix:
        module: [., cmd/redislock] # the command ships as a binary
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: "1.27"
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
        working-directory: ${{ matrix.module }}
