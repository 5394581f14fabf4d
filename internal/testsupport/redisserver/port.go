package redisserver

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// Ports lie below those that Linux gives to outgoing connections and to whoever asks
// for just any (net.ipv4.ip_local_port_range), and so do the ports of the cluster
// bus: nothing takes one while its server is down between Kill and Run.
const (
	firstPort = 10_000
	busOffset = 10_000 // of Redis
	lastPort  = 32_767 - busOffset
)

// freeAddr finds a port on which nothing listens, and nothing on its bus port, and reserves both.
func freeAddr() (string, error) {
	for range 100 {
		port := firstPort + rand.IntN(lastPort-firstPort+1)
		if reserve(port) && reserve(port+busOffset) && isFree(port) && isFree(port+busOffset) {
			return fmt.Sprintf("127.0.0.1:%d", port), nil
		}
	}
	return "", errors.New("no free port on 127.0.0.1")
}

// reserved keeps the sockets of reserve open until the process ends.
var reserved sync.Map

// reserve claims a port among all processes that use this package, by binding the UDP port of the same number. A port
// looks free while its server starts or is down. If two tests chose it, one would talk to the other's server.
func reserve(port int) bool {
	socket, err := net.ListenPacket("udp", fmt.Sprintf("127.0.0.1:%d", port))
	if err == nil {
		reserved.Store(port, socket)
	}
	return err == nil
}

func isFree(port int) bool {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err != nil {
		return false
	}
	listener.Close()
	return true
}
