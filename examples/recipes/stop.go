package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"time"

	"github.com/redislock/redislock"
)

// serve answers requests until stop ends, as a context from signal.NotifyContext does.
// It returns within about 25 s after that. End main with it:
//
//	if err := serve(told, listener, routes, locks); err != nil {
//		log.Fatal(err)
//	}
func serve(stop context.Context, listener net.Listener, handler http.Handler, locks *redislock.LockManager) error {
	// Requests must outlive the signal, so their contexts do not derive from it.
	work, cancelWork := context.WithCancel(context.Background())
	defer cancelWork()
	server := &http.Server{Handler: handler, BaseContext: func(net.Listener) context.Context { return work }}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	var err error
	select {
	case <-stop.Done():
	case err = <-failed:
	}

	// 1. Drain: accept no more requests, and give the current ones time to finish.
	drain, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	_ = server.Shutdown(drain) // a timeout only means that there is work to cancel

	// 2. Cancel the rest. Their locks stay held, and renewed, until they have returned.
	cancelWork()

	// 3. Release: wait for the locks and the last responses, with a new deadline.
	release, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return errors.Join(err, locks.Shutdown(release), server.Shutdown(release))
}
