package main

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// Modules that may not import each other's internals share code by copying it. cron has the original, and its tests.
func TestCopiesOfScheduledAreEqual(t *testing.T) {
	file := func(module, name string) string {
		return read(t, filepath.Join("../../..", module, "internal/scheduled", name))
	}
	for name, modules := range map[string][]string{
		"pause.go":   {"adapters/gocron", "cmd/redislock"},
		"foreign.go": {"adapters/gocron"},
		"run.go":     {"adapters/gocron"},
	} {
		for _, module := range modules {
			require.Equal(t, file("adapters/cron", name), file(module, name), "%s of %s", name, module)
		}
	}
}
