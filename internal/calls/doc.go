// Package calls sends the commands that are not lock traffic: questions about a key, notices, descriptions, conversions
// and the requests of a local handover. They go through the same pipeline and retry rules as locks, but in lanes of
// their own, so that neither delays the other.
//
// A [Call] declares what is special about it: who waits for it, whether its attempts may overlap, and until when it is
// wanted. Everything else is the same for all calls.
//
// # States
//
// A call is open from [Sender.Send] until its Done is called. Meanwhile it has one current attempt, which is pending,
// postponed or in flight, and any number of superseded attempts in flight. All state is guarded by the manager's mutex.
//
// # Invariants
//
//   - Done is called once, with the mutex held.
//   - Calls for one master that are not for a lease are executed in the order in which they were made, unless one fails
//     or stalls, or there is a backlog. Under a backlog, those that a caller waits for go first.
//
// # Failures
//
// A call is sent again after a refusal, after a failed connection, and when its connection is found silent (see
// pipeline.Server.Scout). So it may run more than once, and after its Done was called. A call that nobody waits for has
// few attempts, and so has any call to a server that was never reached.
package calls
