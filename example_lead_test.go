package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock"
)

// One instance of a service does the work that must run in a single place. When it is asked to stop, another takes
// over.
func ExampleLockManager_Lead() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()

	ctx, stop := context.WithCancel(context.Background()) // in a service: signal.NotifyContext(…)
	err := manager.Lead(ctx, "scheduler", 10*time.Second, func(ctx context.Context) error {
		fmt.Println("leading")
		stop() // the service is told to end
		<-ctx.Done()
		fmt.Println("putting things away: nobody else leads yet")
		return nil
	})
	fmt.Println(err)
	// Output:
	// leading
	// putting things away: nobody else leads yet
	// <nil>
}

// The other instances look up the leader to forward work to it.
func ExampleLockManager_Leader() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()

	_, err := manager.Leader(context.Background(), "scheduler")
	fmt.Println(errors.Is(err, redislock.ErrNoLeader))

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		err := manager.Lead(ctx, "scheduler", 10*time.Second, func(ctx context.Context) error {
			<-ctx.Done()
			return nil
		}, redislock.WithProclaim("10.0.0.1:8080"))
		if ctx.Err() == nil {
			fmt.Println("cannot lead:", err)
		}
	}()

	for leader, err := range manager.Leaders(context.Background(), "scheduler") {
		if err != nil {
			fmt.Println(err)
			break
		}
		if leader.Token != 0 {
			fmt.Println("send it to", leader.Value)
			break
		}
	}
	// Output:
	// true
	// send it to 10.0.0.1:8080
}

// Before each job, a scheduler asks whether this instance should run it.
func ExampleElector() {
	client, closeAll := connect()
	defer closeAll()
	manager, _ := redislock.NewLockManager(client)
	defer manager.Close()

	elector := manager.Elector("scheduler", 10*time.Second)
	ended := make(chan error)
	go func() { ended <- elector.Run(context.Background()) }()
	for !elector.IsLeader() {
		time.Sleep(time.Millisecond)
	}
	ctx, term, _ := elector.Context()
	fmt.Println("leads:", ctx.Err() == nil && term > 0)

	_ = manager.Shutdown(context.Background())
	fmt.Println(<-ended)
	// Output:
	// leads: true
	// redislock: lead "scheduler": lock manager closed
}
