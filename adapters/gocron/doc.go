// Package gocronlock lets several instances of a service share the jobs of gocron (github.com/go-co-op/gocron/v2), so
// that each job runs once rather than once per instance.
//
//	locker, err := gocronlock.NewLocker(manager, 30*time.Second)
//	…
//	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker))
//
// With a [Locker], each run takes place in whichever instance comes first. With an [Elector], all jobs run in one
// instance until that instance stops.
package gocronlock
