// This program is built against each released commit and against the checkout. This file uses only what all of them have.
//
//	process URL MODE [ARGUMENT...]
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock"
)

// lease outlasts every test, so that nothing is put right by an expiry.
const lease = 10 * time.Minute

var (
	ctx     = context.Background()
	client  *redis.Client
	manager *redislock.LockManager
	modes   = map[string]func(args []string){"obey": obey, "contend": contend}
)

func main() {
	log.SetFlags(log.Lshortfile)
	client = connect(os.Args[1])
	manager = newManager()
	modes[os.Args[2]](os.Args[3:])
}

func connect(url string) *redis.Client {
	options := must(redis.ParseURL(url))
	options.ReadTimeout = time.Minute // the machine may stall
	return redis.NewClient(options)
}

func newManager() *redislock.LockManager {
	return must(redislock.NewLockManager(client, redislock.WithPrefix("app:")))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// obey reads commands, one on each line:
//
//	lock KEY [VALUE]  waits for the key, and prints the token
//	queue KEY TTL N   starts N waiters, each of which prints its token and releases the key
//	value             prints the owner value
//	extend            extends the lease, and ignores a failure
//	lost              waits for the end of the lock, unlocks it, and prints whether it was lost
//	unlock            releases the lock, and prints "released"
func obey([]string) {
	var lock *redislock.Lock
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		switch words := strings.Fields(in.Text()); words[0] {
		case "lock":
			var options []redislock.LockOption
			if len(words) > 2 {
				options = append(options, redislock.WithValue(words[2]))
			}
			lock = manager.Lock(ctx, words[1], lease, options...)
			check(lock.Wait().Err)
			fmt.Println(lock.Token())
		case "queue":
			for range must(strconv.Atoi(words[3])) {
				waiter := manager.Lock(ctx, words[1], must(time.ParseDuration(words[2])))
				go func() {
					check(waiter.Wait().Err)
					fmt.Println(waiter.Token())
					_ = waiter.Unlock() // a short lease may have ended
				}()
			}
		case "value":
			fmt.Println(lock.Value())
		case "extend":
			_ = lock.Extend(ctx, lease)
		case "lost":
			<-lock.Done()
			lost := errors.Is(lock.Err(), redislock.ErrLost)
			_ = lock.Unlock()
			fmt.Println(lost)
		case "unlock":
			check(lock.Unlock())
			fmt.Println("released")
		}
	}
	check(manager.Close())
}

// contend NAME URL has three callers take one key in turn, until standard input ends. Each holder appends to the list
// "history" at that URL when it begins, and when it ends.
func contend(args []string) {
	history := connect(args[1])
	running, stop := context.WithCancel(ctx)
	var callers sync.WaitGroup
	for range 3 {
		callers.Go(func() {
			for running.Err() == nil {
				lock := manager.Lock(ctx, "key", lease)
				check(lock.Wait().Err)
				check(history.RPush(ctx, "history", fmt.Sprint("begin ", args[0], " ", lock.Token())).Err())
				time.Sleep(2 * time.Millisecond)
				check(history.RPush(ctx, "history", fmt.Sprint("end ", args[0], " ", lock.Token())).Err())
				check(lock.Unlock())
			}
		})
	}
	must(io.Copy(io.Discard, os.Stdin))
	stop()
	callers.Wait()
	check(manager.Close())
}
