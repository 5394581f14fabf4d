package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// A proxy makes the way to a server as long as a network would. All bytes are under way for half a round trip in each
// direction, on average, and so is what opens and ends a connection. They arrive in order; any number can be under way.
//
// Jitter is the share of that time which varies. It is exponentially distributed, and drawn anew after every half
// round trip, for all connections at once, as if they shared the queue of a switch. A draw for each piece would punish
// the clients that send many pieces over one connection, where none can overtake a slow one.
//
// One thread does it all, and sleeps until the kernel's timer wakes it up at the very moment:
// Go's own timers may be a millisecond late, which would be a round trip. To be woken up takes
// some 20 to 50 us as well, twice for each piece: as it comes, and as it is due. So both happen
// earlier by as much as that takes at best. What came first is delivered first, so a plain queue will do.
type proxy struct {
	half     time.Duration // of a round trip, on average
	jitter   float64
	delay    time.Duration // at present
	drawn    time.Time     // when it was drawn
	target   unix.Sockaddr
	listener *os.File
	poll     int // epoll
	timer    int
	end      int // a file: the proxy ends as soon as it can be read
	sides    map[int]*side
	queue    []parcel      // under way
	alarm    time.Time     // for when the timer was set
	waking   time.Duration // how long it takes to be woken up, at best
	buffer   []byte
}

// A side is one of the two connections that make up one through the proxy.
type side struct {
	fd      int
	other   *side
	watched uint32 // what epoll tells of it
	silent  bool   // nothing more comes from it
	over    bool   // it was told that nothing more comes
	waiting []byte // came for it, and it has no room for it yet
	last    bool   // nothing comes after that
	closed  bool
}

// A parcel is under way until it is due.
type parcel struct {
	due  time.Time
	to   *side
	what content
	data []byte
}

type content int

const (
	piece    content = iota // some bytes
	ending                  // nothing more will come
	breaking                // the connection broke
	opening                 // the client asks for a connection
	opened                  // the server has agreed
)

// isProxy reports whether this process is meant to be a proxy, and if so, runs as one until its standard input ends.
func isProxy() bool {
	if len(os.Args) != 5 || os.Args[1] != proxyCommand {
		return false
	}
	runtime.LockOSThread()
	// The network does not wait for those who use it. Where this is not allowed, it does.
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, -20)
	roundTrip, err := time.ParseDuration(os.Args[2])
	var p *proxy
	if err == nil {
		p, err = newProxy(roundTrip, jitter, os.Args[3], os.Args[4], os.Stdin)
	}
	if err != nil {
		fmt.Println(err)
		return true
	}
	fmt.Println("ready")
	if err := p.run(); err != nil {
		fmt.Fprintln(os.Stderr, "proxy:", err)
	}
	return true
}

// newProxy returns a proxy that listens on an address, and which run has to serve.
func newProxy(roundTrip time.Duration, jitter float64, addr, target string, end *os.File) (*proxy, error) {
	to, err := netip.ParseAddrPort(target)
	if err != nil {
		return nil, err
	}
	l, err := net.Listen("tcp4", addr)
	if err != nil {
		return nil, err
	}
	defer l.Close() // the file is a copy
	p := &proxy{
		half: roundTrip / 2, jitter: jitter, target: &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())},
		end: int(end.Fd()), sides: make(map[int]*side), buffer: make([]byte, 1<<20),
	}
	if p.listener, err = l.(*net.TCPListener).File(); err != nil {
		return nil, err
	}
	if p.poll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return nil, err
	}
	if p.timer, err = unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC); err != nil {
		return nil, err
	}
	listener := int(p.listener.Fd())
	return p, errors.Join(
		unix.SetNonblock(listener, true),
		p.control(unix.EPOLL_CTL_ADD, listener, unix.EPOLLIN),
		p.control(unix.EPOLL_CTL_ADD, p.end, unix.EPOLLIN),
		p.control(unix.EPOLL_CTL_ADD, p.timer, unix.EPOLLIN|unix.EPOLLET), // so it need not be read
	)
}

func (p *proxy) control(how, fd int, events uint32) error {
	return unix.EpollCtl(p.poll, how, fd, &unix.EpollEvent{Events: events, Fd: int32(fd)})
}

// run passes on what comes, until the end can be read.
func (p *proxy) run() error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	defer p.close()
	events := make([]unix.EpollEvent, 256)
	for {
		n, err := unix.EpollWait(p.poll, events, -1)
		if err != nil && err != unix.EINTR {
			return err
		}
		for _, event := range events[:max(n, 0)] {
			switch fd := int(event.Fd); fd {
			case p.end:
				return nil
			case p.timer:
				p.woken(time.Since(p.alarm))
			case int(p.listener.Fd()):
				if client, _, err := unix.Accept4(fd, unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC); err == nil {
					p.send(&side{fd: client}, opening, nil)
				}
			default:
				if s := p.sides[fd]; s != nil {
					p.serve(s, event.Events)
				}
			}
		}
		if err := p.deliver(); err != nil {
			return err
		}
	}
}

// serve takes in what epoll tells of a side.
func (p *proxy) serve(s *side, events uint32) {
	if events&unix.EPOLLOUT != 0 {
		p.write(s, nil)
	}
	if s.closed || s.silent || events&^unix.EPOLLOUT == 0 {
		return
	}
	n, err := unix.Read(s.fd, p.buffer)
	switch {
	case err == unix.EAGAIN || err == unix.EINTR:
		return
	case err != nil:
		s.silent = true
		p.send(s.other, breaking, nil)
	case n == 0:
		s.silent = true
		p.send(s.other, ending, nil)
	default:
		p.send(s.other, piece, append([]byte(nil), p.buffer[:n]...))
		return
	}
	p.watch(s)
}

// send puts something on its way.
func (p *proxy) send(to *side, what content, data []byte) {
	now := time.Now()
	p.queue = append(p.queue, parcel{now.Add(p.delayAt(now) - p.waking), to, what, data})
}

// delayAt returns how long something is under way that is sent now.
func (p *proxy) delayAt(now time.Time) time.Duration {
	if now.Sub(p.drawn) >= p.half {
		p.drawn, p.delay = now, time.Duration(float64(p.half)*(1-p.jitter+p.jitter*rand.ExpFloat64()))
	}
	return p.delay
}

// woken takes in how late the timer was. What is longer than usual is due to others' work.
func (p *proxy) woken(late time.Duration) {
	const usual = 100 * time.Microsecond
	if late < p.waking {
		p.waking = max(0, late)
	} else {
		p.waking += (min(late, usual) - p.waking) / 64
	}
}

// deliver hands over what is due, and has the timer wake the proxy up for the next.
func (p *proxy) deliver() error {
	for len(p.queue) > 0 {
		next := p.queue[0]
		if rest := time.Until(next.due) - p.waking; rest > 0 {
			p.alarm = time.Now().Add(rest)
			return unix.TimerfdSettime(p.timer, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(rest))}, nil)
		}
		for time.Until(next.due) > 0 { // a few us
		}
		p.queue[0] = parcel{}
		p.queue = p.queue[1:]
		if next.to.closed {
			continue
		}
		switch next.what {
		case piece:
			p.write(next.to, next.data)
		case ending:
			next.to.last = true
			p.write(next.to, nil)
		case breaking:
			p.cut(next.to)
		case opening:
			p.connect(next.to)
		case opened:
			p.watch(next.to)
		}
	}
	return nil
}

// connect opens the connection to the server. The client is not listened to until it would
// know of that. What comes for the server before it has agreed waits as if there were no room.
func (p *proxy) connect(client *side) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		_ = unix.Close(client.fd)
		return
	}
	server := &side{fd: fd, other: client}
	client.other = server
	for _, s := range []*side{client, server} {
		p.sides[s.fd] = s
		_ = unix.SetsockoptInt(s.fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1)
	}
	if err := unix.Connect(fd, p.target); err != nil && err != unix.EINPROGRESS {
		p.cut(client)
		return
	}
	p.watch(server)
	p.send(client, opened, nil)
}

// write writes what has waited for room, then the data, and then says, if so, that nothing more comes.
func (p *proxy) write(s *side, data []byte) {
	if len(s.waiting) > 0 {
		if data != nil { // epoll will tell when there is room
			s.waiting = append(s.waiting, data...)
			return
		}
		data = s.waiting
	}
	for len(data) > 0 {
		n, err := unix.Write(s.fd, data)
		if err == unix.EINTR {
			continue
		}
		if err == unix.EAGAIN {
			break
		}
		if err != nil {
			p.cut(s)
			return
		}
		data = data[n:]
	}
	waited := len(s.waiting) > 0
	s.waiting = data
	if len(data) == 0 && s.last && !s.over {
		s.over = true
		_ = unix.Shutdown(s.fd, unix.SHUT_WR)
		if s.other.over {
			p.cut(s)
			return
		}
	}
	if waited || len(data) > 0 {
		p.watch(s)
	}
}

// watch has epoll tell what there is to do for a side.
func (p *proxy) watch(s *side) {
	var events uint32
	if !s.silent {
		events |= unix.EPOLLIN
	}
	if len(s.waiting) > 0 {
		events |= unix.EPOLLOUT
	}
	how := unix.EPOLL_CTL_MOD
	switch {
	case events == s.watched:
		return
	case events == 0: // else it would tell of its end again and again
		how = unix.EPOLL_CTL_DEL
	case s.watched == 0:
		how = unix.EPOLL_CTL_ADD
	}
	s.watched = events
	if p.control(how, s.fd, events) != nil {
		p.cut(s)
	}
}

// cut closes both sides.
func (p *proxy) cut(s *side) {
	for _, one := range []*side{s, s.other} {
		if !one.closed {
			one.closed = true
			delete(p.sides, one.fd)
			_ = unix.Close(one.fd)
		}
	}
}

func (p *proxy) close() {
	for _, s := range p.sides {
		p.cut(s)
	}
	for _, one := range p.queue {
		if one.what == opening {
			_ = unix.Close(one.to.fd)
		}
	}
	_ = unix.Close(p.poll)
	_ = unix.Close(p.timer)
	_ = p.listener.Close()
}
