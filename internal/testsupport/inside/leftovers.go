package inside

import (
	"reflect"
	"slices"
	"strings"
	"time"
	"unsafe"

	"github.com/redislock/redislock/internal/lock"
)

// Leftovers returns what the manager still keeps of locks that are over, each as the path by which it is reached, such as
// "lease at .notices.listeners[].Events.Watched[]". It follows all fields of the library's own types, so it also finds
// tables that are added later. It cannot see what only timers and other functions refer to.
func (m Manager) Leftovers() []string {
	m.of.Mu.Lock()
	defer m.of.Mu.Unlock()
	w := walk{seen: make(map[visit]bool)}
	w.value(reflect.ValueOf(m.of), "")
	slices.Sort(w.found)
	return slices.Compact(w.found)
}

// ForgetContention makes the manager forget now, and not in a second, which keys it has found taken.
func (m Manager) ForgetContention() {
	m.of.Backend().(interface{ ForgetContention() }).ForgetContention()
}

// IsStopping reports whether Shutdown or Close was called.
func (m Manager) IsStopping() bool { return m.of.Serving.Err() != nil }

// Slots returns of how many hash slots the manager has a record.
func (m Manager) Slots() int { return m.of.Backend().(interface{ Slots() int }).Slots() }

type walk struct {
	seen  map[visit]bool
	found []string
}

type visit struct {
	at unsafe.Pointer
	of reflect.Type
}

// unguarded has the types whose fields other goroutines change without the manager's mutex. None refers to a lease.
var unguarded = map[string]bool{"base.Base": true, "lock.eventQueue": true, "pipeline.stamp": true, "pipeline.Command": true}

func (w *walk) value(v reflect.Value, path string) {
	switch v.Kind() {
	case reflect.Interface:
		if v.Type().NumMethod() > 0 { // the others are arguments of commands, which the client may be using
			w.value(v.Elem(), path)
		}
	case reflect.Pointer:
		if at := (visit{v.UnsafePointer(), v.Type()}); !v.IsNil() && !w.seen[at] {
			w.seen[at] = true
			w.value(v.Elem(), path)
		}
	case reflect.Slice, reflect.Array:
		if v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Pointer {
			v = v.Slice(0, v.Cap()) // what lies beyond the length stays in memory too
		}
		for i := range v.Len() {
			w.value(v.Index(i), path+"[]")
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			w.value(entry.Key(), path+"[]")
			w.value(entry.Value(), path+"[]")
		}
	case reflect.Struct:
		w.fields(v, path)
	}
}

func (w *walk) fields(v reflect.Value, path string) {
	switch t := v.Type(); {
	case t == reflect.TypeFor[lock.Lease]():
		lease := (*lock.Lease)(v.Addr().UnsafePointer())
		if lease.State() != lock.Held && !(lease.Detached && time.Now().Before(lease.ValidUntil)) {
			w.found = append(w.found, "lease of "+lease.Key+" at "+path)
		}
	case t == reflect.TypeFor[lock.Lock]():
		w.value(v.FieldByName("Lease"), path)
	case t == reflect.TypeFor[lock.Line]():
		if ln := (*lock.Line)(v.Addr().UnsafePointer()); ln.Holder == nil {
			w.found = append(w.found, "line of "+ln.Key+" at "+path)
		}
	case strings.Contains(t.PkgPath(), "/redislock/internal/") && !unguarded[t.String()]:
		for i := range v.NumField() {
			w.value(v.Field(i), path+"."+t.Field(i).Name)
		}
	}
}
