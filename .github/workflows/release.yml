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
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache-dependency-path: cmd/redislock/go.sum
      - uses: goreleaser/goreleaser-action@v6
        with:
          version: '~> v2'
          workdir: cmd/redislock
          args: release --clean
        env:
          GITHUB_TOKEN: ${{ secrets.GITHUB_TOKEN }}
