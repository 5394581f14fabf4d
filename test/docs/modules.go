//go:build modules

package docs

// The docs' code is compiled with the imports of testdata/given.go, where go mod tidy does not look.
import (
	_ "go.opentelemetry.io/otel/propagation"

	_ "github.com/redislock/redislock/otel"
	_ "github.com/redislock/redislock/ui"
)
