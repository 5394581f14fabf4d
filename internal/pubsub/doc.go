// Package pubsub keeps a subscription to a server: one connection, over which the messages of some channels arrive. It knows
// channels and connections, and nothing of what is told on a channel; that is the User's.
//
// States: it runs from Start until nothing is listened to any more; while it runs, a connection is being made, or open.
//
// Invariants:
//   - What is to be subscribed to is what User.Channels says as a connection begins, and each Change since.
//   - Of a channel that comes first the User is not told what was answered up to our last request to leave it.
//   - A connection over which nothing arrives any more is noticed: by a ping after a silence, or at once where somebody
//     misses a message and calls Suspect.
//   - go-redis connects again by itself inside a call that finds its connection broken. It is kept from that (see Once), as
//     whoever listens has to know that messages may have been missed.
//
// What goes wrong: a connection that fails is made anew, at most a quarter of a second later, and the User is told. What a
// server refuses is the User's to judge.
package pubsub
