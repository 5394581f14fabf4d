//go:build unix

// Redislock is a tool for operators and shell scripts. It runs commands while holding a lock, and shows the holders and
// waiters of locks. The README lists its commands and exit codes.
package main

import "github.com/redislock/redislock/cmd/redislock/internal/cli"

// releasedAs is the version of a binary release: see .goreleaser.yaml.
var releasedAs string

func main() { cli.Main(releasedAs) }
