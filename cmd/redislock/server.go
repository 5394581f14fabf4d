//go:build unix

package main

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock"
)

// server describes the addresses and topology of Redis.
type server struct {
	urls            []string
	quorum, cluster bool
	sentinel        string // the master's name
}

// clients returns a single client or, for a quorum, one per node.
func (s server) clients() ([]redis.UniversalClient, error) {
	urls := s.urls
	if len(urls) == 0 {
		urls = strings.Fields(os.Getenv("REDIS_URL"))
	}
	if len(urls) == 0 {
		urls = []string{"redis://127.0.0.1:6379"}
	}
	clients, err := s.open(urls)
	if err != nil {
		return nil, &exit{codeUsage, err}
	}
	return clients, nil
}

func (s server) open(urls []string) ([]redis.UniversalClient, error) {
	// Parse all URLs first, so that an error leaves no client to close.
	var nodes []*redis.Options
	var addrs []string
	for i, url := range urls {
		if i == 0 && (s.cluster || s.sentinel != "") {
			continue // may have parameters that are invalid for a single server
		}
		node, err := redis.ParseURL(url)
		if err != nil {
			return nil, unreadable(i, err)
		}
		nodes, addrs = append(nodes, node), append(addrs, node.Addr)
	}
	switch {
	case s.cluster:
		options, err := redis.ParseClusterURL(urls[0])
		if err != nil {
			return nil, unreadable(0, err)
		}
		options.Addrs = append(options.Addrs, addrs...)
		return []redis.UniversalClient{redis.NewClusterClient(options)}, nil
	case s.sentinel != "":
		options, err := redis.ParseFailoverURL(urls[0])
		if err != nil {
			return nil, unreadable(0, err)
		}
		options.MasterName = s.sentinel
		options.SentinelAddrs = append(options.SentinelAddrs, addrs...)
		return []redis.UniversalClient{redis.NewFailoverClient(options)}, nil
	case len(urls) > 1 && !s.quorum:
		return nil, errors.New("several URLs: say what they are, by --quorum, --cluster or --sentinel")
	}
	clients := make([]redis.UniversalClient, len(nodes))
	for i, node := range nodes {
		clients[i] = redis.NewClient(node)
	}
	return clients, nil
}

// unreadable returns the error for an invalid URL. It omits the URL, which may contain a password, and the error from
// package url, which quotes the URL.
func unreadable(i int, err error) error {
	text := err.Error()
	if !strings.HasPrefix(text, "redis: ") {
		text = "not of the form redis://user:password@host:port/database"
	}
	return fmt.Errorf("URL %d: %s", i+1, strings.TrimPrefix(text, "redis: "))
}

// connect returns a manager and a function that closes it and its clients. It sends nothing to Redis.
func (a *app) connect(opts ...redislock.Option) (m *redislock.LockManager, closeAll func(), err error) {
	clients, err := a.server.clients()
	if err != nil {
		return nil, nil, err
	}
	closeClients := func() {
		for _, client := range clients {
			_ = client.Close()
		}
	}
	m, err = a.manager(clients, opts...)
	if err != nil {
		closeClients()
		return nil, nil, failure(err)
	}
	return m, func() {
		_ = m.Close() // anything it could not release expires with its lease
		closeClients()
	}, nil
}

func (a *app) manager(clients []redis.UniversalClient, opts ...redislock.Option) (*redislock.LockManager, error) {
	opts = append([]redislock.Option{a.log()}, opts...)
	if a.server.quorum {
		return redislock.NewQuorumManager(clients, opts...)
	}
	return redislock.NewLockManager(clients[0], opts...)
}
