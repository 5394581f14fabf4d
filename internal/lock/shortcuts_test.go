package lock

import (
	"reflect"
	"slices"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"
)

// A shortcut would silently ignore a new option. So every option either restricts the shortcuts in Lease.Permits, or is
// named here because it works with all of them.
func TestEveryOptionDeclaresItsShortcuts(t *testing.T) {
	const all = ShortcutClaim | ShortcutJointJoin | ShortcutReaderGroup | ShortcutLinger | ShortcutLocalHandover
	require.True(t, (&Lease{table: new(Table), Options: &noOptions}).Permits(all))

	t.Run("manager", func(t *testing.T) {
		permitAll := []string{
			"Prefix", "Log", "Keyspace", "Owner", "ReplicaTimeout", "Observers", "Class", "SlowWait", "Deadlock", "Profile",
		}
		for name, o := range withEachFieldSet[Options]() {
			l := &Lease{table: &Table{Opts: *o}, Options: &noOptions}
			require.Equal(t, slices.Contains(permitAll, name), l.Permits(all), name)
		}
	})
	t.Run("call", func(t *testing.T) {
		permitAll := []string{"Renew", "Linger", "MaxHold", "Wait", "WaitInAll", "Yield", "Trusted", "ttl"}
		for name, o := range withEachFieldSet[LockOptions]() {
			l := &Lease{table: new(Table), Options: o}
			require.Equal(t, slices.Contains(permitAll, name), l.Permits(all), name)
		}
	})
}

// The parts of a multi-key lock have options of their own, which would silently lack a new one. So every option is
// refused by parseAll, passed on by forPart, or named here.
func TestLockAllDropsNoOption(t *testing.T) {
	handledElsewhere := []string{
		"Renew", "MaxHold", "Wait", "Yield", "Trusted", // the multi-key lock applies these itself
		"Share", "Resumes", "ttl", "WaitInAll", // no public option sets these
	}
	table := newFakeBackend(t).Table
	for name, o := range withEachFieldSet[LockOptions]() {
		if slices.Contains(handledElsewhere, name) {
			continue
		}
		l := new(Lock)
		table.prepare(t.Context(), l, CallLockAll, "", time.Minute)
		l.multiKey = new(multiKey)
		option := func(parsed *LockOptions) error { *parsed = *o; return nil }
		refused := l.parseAll([]string{"a", "b"}, time.Minute, []LockOption{option}) != nil
		passedOn := !reflect.DeepEqual(o.forPart(time.Minute), noOptions.forPart(time.Minute))
		require.NotEqual(t, refused, passedOn, "LockAll must either refuse %s or pass it on", name)
	}
}

// withEachFieldSet returns, for each field of the struct T, a value in which only that field is not zero.
func withEachFieldSet[T any]() map[string]*T {
	values := make(map[string]*T)
	for _, field := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		value := new(T)
		switch v := reflect.NewAt(field.Type, unsafe.Add(unsafe.Pointer(value), field.Offset)).Elem(); v.Kind() {
		case reflect.Bool:
			v.SetBool(true)
		case reflect.String:
			v.SetString("other")
		case reflect.Pointer:
			v.Set(reflect.New(field.Type.Elem()))
		case reflect.Map:
			v.Set(reflect.MakeMap(field.Type))
		case reflect.Slice:
			v.Set(reflect.MakeSlice(field.Type, 1, 1))
		case reflect.Func:
			v.Set(reflect.MakeFunc(field.Type, nil))
		default:
			v.SetInt(1)
		}
		values[field.Name] = value
	}
	return values
}
