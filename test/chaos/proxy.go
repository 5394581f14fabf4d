package main

import (
	"bytes"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

// A proxy stands between one worker and Redis and does to their connections what
// networks do. What it does to a connection stays within what TCP can do: bytes
// arrive in order, late, or never, but none is missing between two others.
type proxy struct {
	addr     string
	target   string
	listener net.Listener

	mu    sync.Mutex
	rng   *rand.Rand
	pipes map[*pipe]bool
	now   weather
}

// leadTo has connections led to another server from now on.
func (p *proxy) leadTo(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = target
}

// proxies are those of one worker, by the addresses that it knows.
type proxies map[string]*proxy

func startProxies(addrs map[string]string, seed uint64) (proxies, error) {
	all := make(proxies)
	for addr, target := range addrs {
		p, err := startProxy(target, seed)
		if err != nil {
			all.close()
			return nil, err
		}
		all[addr] = p
	}
	return all, nil
}

// addrs tells where a worker has to connect to.
func (all proxies) addrs() map[string]string {
	addrs := make(map[string]string)
	for addr, p := range all {
		addrs[addr] = p.addr
	}
	return addrs
}

func (all proxies) set(w weather) {
	for _, p := range all {
		p.set(w)
	}
}

// forAWhile has the weather change, and be fair again after that time.
func forAWhile[P interface{ set(weather) }](hit []P, w weather, while time.Duration) {
	for _, one := range hit {
		one.set(w)
	}
	time.Sleep(while)
	for _, one := range hit {
		one.set(weather{})
	}
}

func (all proxies) heal() {
	for _, p := range all {
		p.heal()
	}
}

func (all proxies) reset() {
	for _, p := range all {
		p.reset()
	}
}

func (all proxies) forget() {
	for _, p := range all {
		p.forget()
	}
}

func (all proxies) close() {
	for _, p := range all {
		p.close()
	}
}

// weather is what the network is like.
type weather struct {
	delay, jitter time.Duration // of each piece of data, in each direction
	lateReplies   time.Duration // added to that on the way to the client
	lateScripts   time.Duration // likewise, on connections that have run a script: new ones are made without delay
	lateMessages  time.Duration // likewise, on connections that have subscribed
	dropRequests  bool          // nothing arrives at the server any more
	dropReplies   bool          // nothing arrives at the client any more
	dropMessages  bool          // nothing arrives at a subscriber any more
	straggle      float64       // probability that a connection is cut, and the request on it arrives up to straggling later
	refuse        bool          // no new connections
	refused       string        // none from this host
	loseReply     float64       // probability that a connection is cut instead of passing a reply
	loseWord      string        // if set, it is always cut instead of passing a reply with this word
}

// straggling is the longest that a request takes which its sender has given up.
const straggling = maxTTL

// drops reports whether nothing gets through a pipe.
func (w weather) drops(one *pipe) bool {
	if one.replies {
		return w.dropReplies || w.dropMessages && one.messages
	}
	return w.dropRequests
}

// lateness returns how long the next piece of data takes through a pipe.
func (w weather) lateness(one *pipe) time.Duration {
	late := w.delay
	if w.jitter > 0 {
		late += rand.N(w.jitter)
	}
	if one.replies {
		late += w.lateReplies
	}
	if one.scripts {
		late += w.lateScripts
	}
	if one.messages {
		late += w.lateMessages
	}
	return late
}

// A pipe is one direction of one connection.
type pipe struct {
	from, to  *net.TCPConn
	back      *pipe // of requests: the one for their replies
	replies   bool
	scripts   bool // of replies: the client has run a script
	messages  bool // of replies: the client has subscribed
	parcels   chan parcel
	held      []parcel // sent while the network dropped everything
	dead      bool     // something was dropped: nothing may follow
	forgotten bool     // by forget
}

// maxParcels is how many pieces of data may be on their way in a pipe. Room for them is allocated with each connection.
const maxParcels = 1 << 10

type parcel struct {
	data []byte
	due  time.Time
}

func startProxy(target string, seed uint64) (*proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &proxy{
		addr: listener.Addr().String(), target: target, listener: listener,
		rng: rand.New(rand.NewPCG(seed, 1)), pipes: make(map[*pipe]bool),
	}
	go p.accept()
	return p, nil
}

// set changes the weather. With the end of a black hole, half the connections
// get what was kept from them, late, as TCP would retransmit it; the others stay
// silent for ever, as after a router forgot them.
func (p *proxy) set(w weather) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now = w
	for one := range p.pipes {
		if len(one.held) == 0 || one.dead || w.drops(one) {
			continue
		}
		if p.rng.IntN(2) == 0 {
			one.dead = true
			continue
		}
		for _, parcel := range one.held {
			select {
			case one.parcels <- parcel:
			default:
				one.dead = true
			}
		}
		one.held = nil
	}
}

// reset breaks all connections, as a firewall or a crash of the peer does.
func (p *proxy) reset() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for one := range p.pipes {
		one.cut()
	}
}

// shun breaks the connections of one host, and refuses those that it opens later.
func (p *proxy) shun(host string) {
	p.set(weather{refused: host})
	p.mu.Lock()
	defer p.mu.Unlock()
	for one := range p.pipes {
		if !one.replies && hostOf(one.from) == host {
			one.cut()
		}
	}
}

// hostOf returns the host at the other end of a connection.
func hostOf(conn net.Conn) string {
	host, _, _ := net.SplitHostPort(conn.RemoteAddr().String()) // it is of TCP
	return host
}

func (one *pipe) cut() {
	_ = one.from.SetLinger(0)
	one.from.Close()
}

// forget has all connections go silent, in both directions, and stay open.
func (p *proxy) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for one := range p.pipes {
		one.dead, one.forgotten = true, true
	}
}

// heal makes the weather fair, and breaks the connections that were forgotten.
func (p *proxy) heal() {
	p.set(weather{})
	p.mu.Lock()
	defer p.mu.Unlock()
	for one := range p.pipes {
		if one.forgotten {
			one.cut()
		}
	}
}

func (p *proxy) close() {
	p.listener.Close()
	p.reset()
}

// accept ends when the listener is closed.
func (p *proxy) accept() {
	for {
		conn, err := p.listener.Accept()
		if err != nil {
			return
		}
		p.mu.Lock()
		refuse, target := p.now.refuse || hostOf(conn) == p.now.refused, p.target
		p.mu.Unlock()
		server, err := net.DialTimeout("tcp", target, time.Second)
		if err != nil || refuse {
			conn.Close()
			if err == nil {
				server.Close()
			}
			continue
		}
		p.connect(conn.(*net.TCPConn), server.(*net.TCPConn))
	}
}

func (p *proxy) connect(client, server *net.TCPConn) {
	replies := &pipe{from: server, to: client, parcels: make(chan parcel, maxParcels), replies: true}
	requests := &pipe{from: client, to: server, parcels: make(chan parcel, maxParcels), back: replies}
	p.mu.Lock()
	p.pipes[requests], p.pipes[replies] = true, true
	p.mu.Unlock()
	for _, one := range []*pipe{requests, replies} {
		go p.take(one)
		go one.deliver()
	}
}

// take reads until either side is closed, and decides what becomes of each piece.
func (p *proxy) take(one *pipe) {
	defer func() {
		p.mu.Lock()
		delete(p.pipes, one)
		close(one.parcels)
		p.mu.Unlock()
	}()
	buf := make([]byte, 32<<10)
	for {
		n, err := one.from.Read(buf)
		if err != nil {
			return
		}
		if !p.pass(one, bytes.Clone(buf[:n])) {
			_ = one.to.SetLinger(0)
			one.to.Close()
			return
		}
	}
}

// pass reports whether the connection lives on.
func (p *proxy) pass(one *pipe, data []byte) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if one.replies && (p.rng.Float64() < p.now.loseReply || p.now.loseWord != "" && bytes.Contains(data, []byte(p.now.loseWord))) {
		return false
	}
	if back := one.back; back != nil {
		back.scripts = back.scripts || bytes.Contains(data, []byte("\r\neval"))
		back.messages = back.messages || bytes.Contains(data, []byte("subscribe\r\n"))
	}
	piece := parcel{data, time.Now().Add(p.now.lateness(one))}
	switch {
	case one.dead:
	case len(one.held) > 0, p.now.drops(one):
		one.held = append(one.held, piece)
	case !one.replies && p.rng.Float64() < p.now.straggle:
		piece.due = piece.due.Add(rand.N(straggling))
		one.parcels <- piece
		one.cut()
	default:
		one.parcels <- piece
	}
	return true
}

// deliver ends when take does.
func (one *pipe) deliver() {
	defer one.to.Close()
	for parcel := range one.parcels {
		time.Sleep(time.Until(parcel.due))
		if _, err := one.to.Write(parcel.data); err != nil {
			one.from.Close()
		}
	}
}
