// Package integration tests the library's guarantees through its public API, with the kinds of servers, clients and
// networks that users have. Tests that need none of these are next to the code that they test.
package integration
