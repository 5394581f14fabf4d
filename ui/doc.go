// Package redislockui provides a web page for operators. It shows which locks and permits are held, by whom and for how
// long, who waits for them, possible deadlocks, and which locks were lost. The page is a handler that you mount in a
// service:
//
//	page, err := redislockui.New()
//	…
//	manager, err := redislock.NewLockManager(client, redislock.WithObserver(page))
//	…
//	defer manager.Close()
//	mux.Handle("/locks/", page)
//
// The page updates live through server-sent events. All viewers share one reading of Redis, and Redis is not read while
// there are no viewers.
//
// Access control is up to the service, as for its other pages: wrap the handler, or serve it on a restricted address.
// The page shows keys, host names, process IDs and notes, but never an owner value. It changes nothing unless WithBreak
// allows it.
//
// If you have no service to mount it in, the command "redislock serve" offers the same page.
// https://github.com/redislock/redislock/blob/main/ui/README.md lists the routes and JSON fields.
package redislockui
