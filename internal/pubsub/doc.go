// Package pubsub maintains a subscription to a server: one connection that delivers the messages of some channels. It
// handles channels and connections, and leaves the meaning of the messages to the User.
//
// A subscription runs from Start until there is nothing left to listen for. Meanwhile it is either connecting or open.
// Each connection starts with the primary channels (see Options.PrimaryPrefix); all other channels are secondary.
//
// Invariants:
//   - The wanted channels are those that User.Channels returns when a connection begins, plus each later Change.
//   - For a primary channel, the User sees no replies up to the last request to leave it.
//   - A silent connection is detected: by a ping after an idle period, or at once if a caller misses a message and
//     calls CheckConnection. With Options.Quiet, only CheckConnection detects it.
//   - go-redis reconnects by itself inside a call that finds its connection broken. This package prevents that (see
//     goredis.NoRedial), as the User has to know that it may have missed messages.
//
// If a connection fails, the User is notified, and a new one is made at most a quarter of a second later; with
// Options.Quiet two seconds, or ten after a refusal. Persistent failures are reported to Options.OnDown with their
// cause. A refusal of secondary channels leaves the connection open, and the User decides what to do about it.
package pubsub
