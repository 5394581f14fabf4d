name: test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 25
    container: golang:1.26-bookworm # Debian, as test/servers takes its packages, with Redis 7.0
    steps:
      - uses: actions/checkout@v4
      - run: .ci/run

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
          - registry.redict.io/redict:7.3
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container: ${{ matrix.image }}
    steps:
      - run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates gcc git libc6-dev make
          for name in server sentinel cli; do
            command -v redis-$name || ln -s "$(command -v valkey-$name || command -v redict-$name)" /usr/local/bin/redis-$name
          done
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
      - run: test/servers/run.sh here

  clients:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
      - run: make clients

  # The tests of go.mod's go-redis, the lowest, are above.
  newest:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    container: golang:1.26-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: make newest

  adapters:
    runs-on: ubuntu-latest
    timeout-minutes: 25
    container: golang:1.26-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: make adapters bench-test

  models:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    container: golang:1.26-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: make tools && test/model/verify.sh small

  vulnerabilities:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
