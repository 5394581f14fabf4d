// Package pipeline sends requests to servers. It decides when to send them, how many together, and over how many
// connections. It does not know what the requests mean; the User handles replies and their absence.
//
// With nothing in flight, a request is sent at once, alone. Requests that arrive while others are in flight go out as
// one pipeline when there is room for another batch. Idle callers pay no delay, and busy ones share system calls.
//
// Invariants:
//   - Nothing is sent while the mutex is held: requests are submitted under it, and sent when it is released. So
//     requests that are submitted together are sent together, and in order.
//   - A request is in one list, or in one batch in flight, until it is passed to User.HandleReplies.
//   - Every pending request will be sent: either a sending goroutine takes it next, or a timer is set.
//
// A batch that is not answered in time stalls, and no longer counts against the in-flight limit (Server.replyDeadline).
// Later requests then use another connection, as far as the master's Budget allows, and the User may resend the batch's
// requests (User.Hedge). A failing server is retried with a growing backoff. The timeouts depend on the round trip to the
// server, and on its load (RoundTrip).
//
// Beyond the budget, and if they may not be copied, requests get past silent connections with the help of scouts
// (scout.go). Only exchange.go gives commands to go-redis.
package pipeline
