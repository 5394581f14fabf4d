// Package manager assembles a manager from its parts, and has the calls that concern other managers' locks: Inspect,
// Locks, Break, Resume and SetLimit.
//
// It has no state beside its parts. Open and OpenQuorum are the only places that know which backend there is. A call
// checks its arguments before anything is sent, and returns when its context ends even if Redis does not answer.
package manager
