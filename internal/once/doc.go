// Package once lets the callers of one manager share the load of a value. Only one of them requests the key, and the
// others wait for that one in memory.
//
// # States
//
// A caller that has not found its value joins the key's line. It waits there, and looks for the value when the line has
// news. At its turn it requests the key, looks again under the lock, and loads the value if that is still missing.
//
// # Invariants
//
//   - At most one caller of a line has the turn. Only a caller that may be waiting for itself requests the key without it.
//   - A line exists only while it has callers.
//   - A load that stores nothing wakes the next caller, and each of the others only once. So the work is linear.
//   - If a load has succeeded since a caller last looked, that caller looks again before it fails, unless its context has
//     ended. The news of a load never waits for Redis.
//
// # Failures
//
// An error goes to all callers in the line, unless it is due to its own caller's context, timeout or locks.
package once
