// Package routers runs the layouts of the idempotency adapter's README on net/http, Echo and Gin. It is a module of its
// own because whatever the adapter's go.mod requires, even for a test, raises its users' versions of Go and of the router.
package routers
