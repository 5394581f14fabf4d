// Package s3test tests the adapter with the real s3store, on an imitation of a bucket. It is a package of its own, so that
// the AWS SDK stays out of the go.sum of the adapter's users.
package s3test
