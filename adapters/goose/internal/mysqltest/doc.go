// Package mysqltest tests the adapter on a real MariaDB. It is a package of its own, so that the driver stays out of
// the go.sum of the adapter's users.
package mysqltest
