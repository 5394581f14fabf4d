// Package cronlock lets several instances of a service share the jobs of cron (github.com/robfig/cron/v3), so that each
// job runs once at each scheduled time rather than once per instance.
//
//	c := cron.New()
//	jobs, err := cronlock.New(ctx, c, manager, cron.DefaultLogger)
//	…
//	_, err = jobs.AddFunc("report", "0 * * * *", func(ctx context.Context) { … })
package cronlock
