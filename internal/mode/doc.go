// Package mode says with whom a key is shared: with nobody, with readers, or with other holders of permits.
//
// It has no state and cannot fail. A [Sharing] never changes, so any number of locks may point to the same one.
package mode
