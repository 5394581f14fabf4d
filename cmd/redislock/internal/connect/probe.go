//go:build unix

package connect

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
)

// This file finds the mistakes that no retry mends, before the library meets them and can only report their symptoms.
// A server that is down or slow is no mistake: it is left to the library, which may wait for it.

// ProbeWithin is how long a probe waits for a server that does not answer.
const ProbeWithin = 3 * time.Second

// A Mistake is a setting that does not fit the server. Its text names the cause and the remedy.
type Mistake struct {
	Addr, Text   string
	LoginRefused bool
}

func (m *Mistake) Error() string { return m.Addr + " " + m.Text }

// Probe fails if the settings do not fit so many of the servers that locks cannot work.
func (s *Servers) Probe(ctx context.Context, limit time.Duration, warn func(error)) error {
	mistakes, hopeless := s.Mistakes(ctx, s.Nodes, s.needed(), limit)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	var all []error
	for _, m := range mistakes {
		if all = append(all, m); !hopeless {
			warn(m)
		}
	}
	if hopeless {
		return &exit.Error{Code: exit.Unreachable, Err: errors.Join(all...)}
	}
	return nil
}

// needed returns how many of the nodes must be usable.
func (s *Servers) needed() int {
	if s.Quorum {
		return len(s.Nodes)/2 + 1
	}
	return 1
}

// IsSlow reports whether the servers answer a probe, but take over a second for it. Each of its round trips has the
// client's whole timeout, whereas a call of the library has one limit for all of them.
func (s *Servers) IsSlow(ctx context.Context) bool {
	began := time.Now()
	_, good := s.probeNodes(ctx, s.Nodes, s.needed())
	return good == s.needed() && time.Since(began) > time.Second
}

// Mistakes probes nodes until the needed number is known to be usable, and reports whether too few can be.
func (s *Servers) Mistakes(ctx context.Context, nodes []*redis.Options, needed int, limit time.Duration) (all []*Mistake, hopeless bool) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	all, _ = s.probeNodes(ctx, nodes, needed)
	return all, len(all) > len(nodes)-needed
}

// probeNodes returns the mistakes that it has found, and how many nodes are usable. It stops at the needed number.
func (s *Servers) probeNodes(ctx context.Context, nodes []*redis.Options, needed int) (all []*Mistake, good int) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, len(nodes))
	for _, node := range nodes {
		go func() { results <- s.probeNode(ctx, node) }()
	}
	for left := len(nodes); left > 0 && good < needed; left-- {
		err := <-results
		if m, wrong := errors.AsType[*Mistake](err); wrong {
			all = append(all, m)
		} else if err == nil {
			good++
		}
	}
	return all, good
}

// probeNode returns nil if the node can be used, a *mistake, or another error if that is not known when ctx ends.
func (s *Servers) probeNode(ctx context.Context, node *redis.Options) error {
	const password = "put it in REDISCLI_AUTH, or in the URL: redis://:PASSWORD@HOST:PORT"
	client, mode, err := Greet(ctx, node, password)
	defer Discard(client)
	wrong := func(text string) error { return &Mistake{Addr: node.Addr, Text: text} }
	switch {
	case err != nil || mode == "": // a proxy may not tell
		return err
	case mode == "cluster" && !s.cluster && !hidesCluster(ctx, client):
		return wrong("is a node of a Redis Cluster: use --cluster")
	case mode == "sentinel" && s.Failover == nil:
		return wrong("is a sentinel: use --sentinel NAME" + masters(ctx, client))
	case mode != "sentinel" && s.Failover != nil:
		return wrong("is not a sentinel: leave out --sentinel, or give the address of a sentinel (usually port 26379)")
	case s.Failover == nil:
		return nil
	}
	addr, err := client.Do(ctx, "sentinel", "get-master-addr-by-name", s.Sentinel).StringSlice()
	if errors.Is(err, redis.Nil) {
		return wrong("knows no master of the name in --sentinel" + masters(ctx, client))
	} else if err != nil || len(addr) != 2 {
		return err
	}
	master := *node
	master.Addr, master.Username, master.Password = net.JoinHostPort(addr[0], addr[1]), s.Failover.Username, s.Failover.Password
	second, _, err := Greet(ctx, &master, "that before the @ is for the sentinels; put the master's in REDISCLI_AUTH, or add ?password=PASSWORD to the URL")
	Discard(second)
	return err
}

// hidesCluster reports whether the server is one endpoint in front of a cluster, which takes a plain client.
func hidesCluster(ctx context.Context, client *redis.Client) bool {
	err := client.Do(ctx, "cluster", "slots").Err()
	return IsAnswer(err) && !redis.HasErrorPrefix(err, "NOPERM") && !redis.HasErrorPrefix(err, "LOADING") && !redis.HasErrorPrefix(err, "BUSY")
}

// masters lists the names that a sentinel knows, as the end of a sentence.
func masters(ctx context.Context, sentinel *redis.Client) string {
	all, _ := sentinel.Do(ctx, "sentinel", "masters").Slice()
	var names []string
	for _, master := range all {
		names = append(names, Field(master, "name"))
	}
	if names == nil {
		return ""
	}
	return "; it knows " + strings.Join(names, ", ")
}

// Field returns a text from a reply that is a map, in RESP3 or RESP2.
func Field(reply any, name string) (text string) {
	switch reply := reply.(type) {
	case map[any]any:
		text, _ = reply[name].(string)
	case []any:
		for i := 0; i+1 < len(reply); i += 2 {
			if reply[i] == any(name) {
				text, _ = reply[i+1].(string)
			}
		}
	}
	return text
}

// forOneRequest returns the options of a client that selects no database and does not retry.
func forOneRequest(node *redis.Options) *redis.Options {
	return &redis.Options{
		Network: node.Network, Addr: node.Addr, Dialer: node.Dialer, Username: node.Username, Password: node.Password, Protocol: node.Protocol,
		MaxRetries: -1, DialerRetries: 1, PoolSize: 1, ContextTimeoutEnabled: true, DisableIdentity: true,
		MaintNotificationsConfig: noMaintNotifications(),
	}
}

// Greet connects and asks the server what it is, with HELLO, which every user may send. The caller closes the client.
func Greet(ctx context.Context, node *redis.Options, wherePassword string) (client *redis.Client, mode string, err error) {
	client = redis.NewClient(forOneRequest(node))
	type answer struct {
		reply any
		err   error
	}
	answered := make(chan answer, 1)
	go func() { // ends when the client is closed
		reply, err := client.Do(ctx, "hello").Result()
		if IsAnswer(err) && !RefusesLogin(err) { // it does not know HELLO
			reply, err = nil, client.Ping(ctx).Err()
		}
		answered <- answer{reply, err}
	}()
	// A server without TLS takes a handshake for the start of a command, and waits for the rest.
	var suspicion <-chan time.Time
	if node.TLSConfig != nil {
		suspicion = time.After(300 * time.Millisecond)
	}
	plain := make(chan bool, 1)
	for {
		select {
		case a := <-answered:
			if text := diagnose(ctx, node, a.err, wherePassword); text != "" {
				return client, "", &Mistake{Addr: node.Addr, Text: text, LoginRefused: RefusesLogin(a.err)}
			}
			if IsAnswer(a.err) {
				return client, "", nil
			}
			return client, Field(a.reply, "mode"), a.err
		case <-suspicion:
			go func() { plain <- speaksPlain(ctx, node.Addr) }()
		case is := <-plain:
			if is {
				return client, "", &Mistake{Addr: node.Addr, Text: withoutTLS}
			}
		case <-ctx.Done():
			return client, "", fmt.Errorf("%s does not answer", node.Addr)
		}
	}
}

const withoutTLS = "does not speak TLS: use redis:// without --tls, or the server's TLS port"

// orSkipVerify is the last resort of a customer who cannot change the certificate.
const orSkipVerify = ". If your provider's certificate is self-signed, add ?skip_verify=true to the URL; " +
	"anybody on the network path can then pose as the server and read the password"

func RefusesLogin(err error) bool {
	text := err.Error()
	return strings.HasPrefix(text, "NOAUTH") || strings.Contains(text, "WRONGPASS") || strings.Contains(text, "invalid password")
}

// diagnose returns what is wrong if the error of a first request shows a mistake, and "" otherwise.
func diagnose(ctx context.Context, node *redis.Options, err error, wherePassword string) string {
	if err == nil {
		return ""
	}
	_, unknownAuthority := errors.AsType[x509.UnknownAuthorityError](err)
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, notTLS := errors.AsType[tls.RecordHeaderError](err)
	hungUp := hasHungUp(err)
	switch text := err.Error(); {
	case RefusesLogin(err) && node.Password == "":
		return "wants a password: " + wherePassword
	case RefusesLogin(err) && value.Unwrap(node.Password) != node.Password:
		return "refuses the password, which has quotes or spaces around it: remove them"
	case RefusesLogin(err):
		return "refuses the user or the password: check them in the URL and in REDISCLI_AUTH"
	case strings.Contains(text, "unknown command") && node.Password != "":
		return "knows neither HELLO nor AUTH: leave out the password" // its reply would repeat the password
	case unknownAuthority:
		return "has a certificate from an unknown authority: name the authority's file with --cacert" + orSkipVerify
	case unverified:
		return "has a certificate that is not valid (" + text + "): use a host name that it is for, or renew it" + orSkipVerify
	case notTLS:
		return withoutTLS
	case hungUp && hangsUpAtHello(ctx, node):
		return "closes the connection at HELLO, as twemproxy does. go-redis begins every connection with that command, " +
			"so nothing can work through this proxy: connect to Redis itself"
	case node.TLSConfig != nil && (hungUp || strings.Contains(text, "remote error: tls:")):
		return diagnoseTLS(ctx, node)
	case node.Network != "unix" && (hungUp || strings.Contains(text, "can't parse")) && speaksTLS(ctx, node.Addr):
		return "speaks TLS: use rediss://, or add --tls"
	}
	return ""
}

// diagnoseTLS explains why a server has ended a connection with TLS. In TLS 1.3 a server refuses a client's certificate
// after the handshake, and its reason gets lost if the client has already written.
func diagnoseTLS(ctx context.Context, node *redis.Options) string {
	conn, err := node.Dialer(ctx, "tcp", node.Addr)
	if err == nil {
		defer conn.Close()
		defer context.AfterFunc(ctx, func() { conn.Close() })()
		_, err = conn.Read(make([]byte, 1))
	}
	switch {
	case err == nil || !strings.Contains(err.Error(), "remote error: tls:"):
		if speaksPlain(ctx, node.Addr) {
			return withoutTLS
		}
		return ""
	case len(node.TLSConfig.Certificates) == 0:
		return "wants a client certificate (" + err.Error() + "): use --cert and --key"
	}
	return "refuses the client certificate (" + err.Error() + "): use one that the server's authority has signed"
}

// hangsUpAtHello reports whether the server answers PING, and then closes that connection at HELLO. It sends no password.
func hangsUpAtHello(ctx context.Context, node *redis.Options) bool {
	conn, err := node.Dialer(ctx, cmp.Or(node.Network, "tcp"), node.Addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	replies := bufio.NewReader(conn)
	ask := func(command string) (string, error) {
		_, _ = fmt.Fprintf(conn, "*1\r\n$%d\r\n%s\r\n", len(command), command)
		return replies.ReadString('\n')
	}
	// Redis itself sends an error and hangs up if it has too many clients, or is in protected mode.
	if pong, _ := ask("PING"); !strings.HasPrefix(pong, "+PONG") && !strings.HasPrefix(pong, "-NOAUTH") {
		return false
	}
	_, err = ask("HELLO")
	return hasHungUp(err)
}

func hasHungUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// speaksPlain reports whether the server answers PING without TLS. It sends no password.
func speaksPlain(ctx context.Context, addr string) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, _ = io.WriteString(conn, "*1\r\n$4\r\nPING\r\n")
	first := make([]byte, 1)
	_, _ = conn.Read(first)
	return first[0] == '+' || first[0] == '-'
}

// speaksTLS reports whether the server begins a handshake. It sends no password.
func speaksTLS(ctx context.Context, addr string) bool {
	conn, err := new(tls.Dialer).DialContext(ctx, "tcp", addr)
	if err == nil {
		conn.Close()
		return true
	}
	_, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	return unverified
}

// AddressOf returns the address of a server. A client of Sentinel has none in its options.
func (s *Servers) AddressOf(ctx context.Context, node *redis.Client) string {
	if s.Failover == nil {
		return node.Options().Addr
	}
	for _, options := range s.Nodes {
		sentinel := redis.NewSentinelClient(forOneRequest(options))
		addr, err := sentinel.GetMasterAddrByName(ctx, s.Sentinel).Result()
		Discard(sentinel)
		if err == nil && len(addr) == 2 {
			return net.JoinHostPort(addr[0], addr[1])
		}
	}
	return s.Sentinel
}

func IsDenied(err error) bool { return IsAnswer(err) && strings.Contains(err.Error(), "NOPERM") }

// IsAnswer reports whether err is a reply from Redis rather than a network error.
func IsAnswer(err error) bool {
	_, ok := errors.AsType[redis.Error](err)
	return ok
}
