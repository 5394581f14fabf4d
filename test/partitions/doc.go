// Package partitions tests the manual's checklist for production on real Sentinel and cluster servers, under seeded
// partitions and crashes, one at a time. Without the checklist two programs must come to hold one lock, and with it never.
//
// The run takes minutes, and happens only with -stage, as in make partitions. It needs Redis 7, nft, ip, and the right
// to make a network namespace. A seed repeats the faults, but not the servers' timing.
package partitions
