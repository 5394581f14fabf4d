name: release

# A push cannot start it: GitHub creates no event if more than three tags come at once, as those of make release do.
on:
  release:
    types: [published]

permissions:
  contents: write

jobs:
  command:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    env:
      GORELEASER_CURRENT_TAG: ${{ github.event.release.tag_name }}
    steps:
      - uses: actions/checkout@fbc6f3992d24b796d5a048ff273f7fcc4a7b6c09 # v5.1.0
        with:
          fetch-depth: 0
      - uses: actions/setup-go@924ae3a1cded613372ab5595356fb5720e22ba16 # v6.5.0
        with:
          go-version: stable
          cache-dependency-path: cmd/redislock/go.sum
      - uses: goreleaser/goreleaser-action@f06c13b6b1a9625abc9e6e439d9c05a8f2190e94 # v7.2.3
        with:
          version: '~> v2'
          workdir: cmd/redislock
          args: release --clean
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
