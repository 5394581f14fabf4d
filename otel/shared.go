package redislockotel

import (
	"reflect"
	"runtime"
	"sync"
	"weak"

	"go.opentelemetry.io/otel/attribute"
)

// A provider keeps a telemetry for as long as it lives, because counters must not fall when a manager is closed. So all
// calls of New with the same options share one, or a program with a manager for each job would pile them up.

// shared has the telemetries that a provider or an option still refers to. It keeps neither them nor their providers alive.
var shared = struct {
	sync.Mutex
	by map[sharedKey]weak.Pointer[telemetry]
}{by: make(map[sharedKey]weak.Pointer[telemetry])}

type sharedKey struct {
	meters, tracers identity
	attributes      attribute.Distinct
	keys            bool
}

// An identity tells providers apart. The address is not reused while the telemetry, which refers to it, lives.
type identity struct {
	of      reflect.Type
	address uintptr
}

func identityOf(provider any) (_ identity, known bool) {
	v := reflect.ValueOf(provider)
	if v.Kind() == reflect.Pointer {
		return identity{v.Type(), v.Pointer()}, true
	}
	return identity{of: v.Type()}, v.IsZero() // as are those that do nothing
}

// telemetryFor returns the telemetry with that configuration, a new one if need be.
func telemetryFor(c config) *telemetry {
	meters, knownMeters := identityOf(c.meters)
	tracers, knownTracers := identityOf(c.tracers)
	if !knownMeters || !knownTracers {
		return newTelemetry(c)
	}
	attributes := attribute.NewSet(c.attributes...)
	key := sharedKey{meters, tracers, attributes.Equivalent(), c.keys}
	shared.Lock()
	defer shared.Unlock()
	t := shared.by[key].Value()
	if t == nil {
		t = newTelemetry(c)
		shared.by[key] = weak.Make(t)
		runtime.AddCleanup(t, forget, key)
	}
	return t
}

func forget(key sharedKey) {
	shared.Lock()
	defer shared.Unlock()
	if shared.by[key].Value() == nil {
		delete(shared.by, key)
	}
}
