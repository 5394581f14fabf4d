package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/redislock/redislock"
)

// explain says who has a key, and who waits for it.
func explain(ctx context.Context, locks *redislock.LockManager, key string) (string, error) {
	info, err := locks.Inspect(ctx, key)
	if err != nil {
		return "", err
	}
	var text strings.Builder
	switch {
	case info.FreeIn > 0:
		fmt.Fprintf(&text, "%s is in a minimum hold or the grace period of a Break, for up to %v\n", info.Key, info.FreeIn)
	case info.Free:
		fmt.Fprintf(&text, "%s is free\n", info.Key)
	}
	for _, p := range info.Holders {
		switch {
		case p.Left < 0:
			fmt.Fprintf(&text, "%s is held by another program, without an end\n", info.Key)
		case p.Foreign:
			fmt.Fprintf(&text, "%s is held by another program, for %v unless it is renewed\n", info.Key, p.Left)
		default:
			fmt.Fprintf(&text, "%s is held by %s, process %d on %s, for %v unless it is renewed\n", info.Key, p.Owner, p.PID, p.Host, p.Left)
		}
	}
	fmt.Fprintf(&text, "%d wait for it\n", info.QueueLen)
	return text.String(), nil
}
