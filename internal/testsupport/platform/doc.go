// Package platform holds what tests and test tools do differently on each operating system.
//
// # Failures
//
// Windows cannot stop a process, so [Stop] and [Continue] return [errors.ErrUnsupported] there.
package platform
