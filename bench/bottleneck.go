package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// What an imitated server spends, counted in commands. System calls take most of a real server's time, so pipelines pay off.
const (
	packetCost = 4
	lockCost   = 2*packetCost + 4 // of ours, if it shares no pipeline: two packets, with four commands in all
)

// costOf returns the cost of a packet. Each command is an array, and no argument has a line that begins like one.
func costOf(packet []byte) int { return packetCost + 1 + bytes.Count(packet, []byte("\r\n*")) }

// A capacity imitates the one thread of a slow server. It sleeps where that would work, so it needs next to no CPU.
// The zero value has no limit.
type capacity struct {
	mu         sync.Mutex
	perCommand time.Duration
	busyUntil  time.Time
}

// limit lets the server do the work of so many locks a second.
func (c *capacity) limit(locks int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.perCommand = time.Second / time.Duration(locks*lockCost)
}

// admit returns when a packet that arrives now will have been served, after all that came before it.
func (c *capacity) admit(packet []byte) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spend(time.Duration(costOf(packet)) * c.perCommand)
	return c.busyUntil
}

// stall has the server stand still, as it does during a slow command.
func (c *capacity) stall(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spend(d)
}

func (c *capacity) spend(d time.Duration) {
	c.busyUntil = time.Now().Add(max(0, time.Until(c.busyUntil)) + d)
}

// A bottleneck passes requests on to a server as fast as its capacity allows. Replies cost nothing, nor does opening or
// closing a connection. A handshake costs what other commands do.
type bottleneck struct {
	capacity
	listener net.Listener
	dials    atomic.Int64
	lift     func() // ends the limit for good, also for the requests that wait
	lifted   <-chan struct{}
}

func openBottleneck(server string) (*bottleneck, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	limited, lift := context.WithCancel(context.Background())
	b := &bottleneck{listener: listener, lift: lift, lifted: limited.Done()}
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			b.dials.Add(1)
			go b.relay(client, server)
		}
	}()
	return b, nil
}

// close refuses new connections. The others end with their clients.
func (b *bottleneck) close() {
	b.lift()
	_ = b.listener.Close()
}

// relay serves one connection. Like Redis, it serves what a client has sent even if the client has gone, and it reads as
// one packet whatever has come while the last one waited.
func (b *bottleneck) relay(client net.Conn, addr string) {
	defer client.Close()
	server, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	defer server.Close()
	go func() { _, _ = io.Copy(client, server) }()
	buffer := make([]byte, 64<<10)
	for {
		n, err := client.Read(buffer)
		if err != nil {
			return
		}
		select {
		case <-time.After(time.Until(b.admit(buffer[:n]))):
		case <-b.lifted:
		}
		if _, err := server.Write(buffer[:n]); err != nil {
			return
		}
	}
}
