//go:build unix

// Package connect turns flags and the environment into clients of Redis. address.go reads URLs, server.go makes clients of
// them, dial.go adds TLS, and probe.go explains why a server cannot be used.
package connect

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Servers describes the addresses and topology of Redis.
type Servers struct {
	Env             func(string) (string, bool)
	given           *pflag.FlagSet
	urls            []string
	Quorum, cluster bool
	Sentinel        string // the master's name
	failoverCluster bool   // reach that master through a cluster client
	security        security
	Replicas        Replication

	// These are set by resolve.
	Nodes    []*redis.Options // the servers, the nodes of the cluster, or the sentinels
	seeds    *redis.ClusterOptions
	Failover *redis.FailoverOptions
}

func New(env func(string) (string, bool)) *Servers { return &Servers{Env: env} }

func (s *Servers) Flags(root *cobra.Command) {
	flags := root.PersistentFlags()
	s.given = flags
	flags.StringArrayVarP(&s.urls, "url", "u", nil, urlForm+", rediss:// for TLS, host:port, or a socket's path; may be repeated "+
		"(default $REDIS_URL, or 127.0.0.1:6379). The password may be in $REDISCLI_AUTH")
	flags.BoolVar(&s.Quorum, "quorum", false, "the URLs are independent masters: locks are held on a majority of them")
	flags.BoolVar(&s.cluster, "cluster", false, "the URLs are nodes of a Redis Cluster")
	flags.StringVar(&s.Sentinel, "sentinel", "", "the URLs are sentinels, which know the master by this name")
	flags.BoolVar(&s.failoverCluster, "failover-cluster", false, "with --sentinel: share locks with services that use NewFailoverClusterClient, "+
		"or NewUniversalClient with RouteByLatency or RouteRandomly")
	s.security.flags(flags)
	root.MarkFlagsMutuallyExclusive("quorum", "cluster", "sentinel")
}

// TakeKeyFile makes path the file of the client certificate's private key. It reports false if there is no certificate.
func (s *Servers) TakeKeyFile(path string) bool {
	if s.security.cert != "" {
		s.security.key = path
	}
	return s.security.cert != ""
}

var (
	URLPattern = regexp.MustCompile(`(?i)\b(rediss?|valkeys?|unix)://`)

	ErrURLAsArgument = exit.Usagef("an argument is the URL of a server: pass that with --url, or in REDIS_URL")
)

// RefuseAsKey fails for a key that was probably meant as the server, since none is named otherwise.
func (s *Servers) RefuseAsKey(key string) error {
	if _, set := s.Env("REDIS_URL"); !set && len(s.urls) == 0 && withScheme.MatchString(key) && URLPattern.MatchString(key) {
		return ErrURLAsArgument
	}
	return nil
}

// addresses returns the URLs, and a function that says which of them an error is about.
func (s *Servers) addresses() (urls []*url.URL, about func(i int, err error) error, err error) {
	texts, source := s.urls, "--url"
	if list, set := s.Env("REDIS_URL"); len(texts) == 0 && set {
		texts, source = strings.Fields(value.Unwrap(list)), "REDIS_URL"
		if len(texts) == 0 {
			return nil, nil, errors.New("REDIS_URL is set but empty: set it to " + urlForm + ", or unset it to use 127.0.0.1:6379")
		}
		// A space in a password cuts the URL into pieces, which would be taken for hosts.
		if slices.ContainsFunc(texts[1:], func(text string) bool {
			return strings.Contains(text, "@") && !withScheme.MatchString(value.Unwrap(text))
		}) {
			return nil, nil, fmt.Errorf("REDIS_URL: %w", errEncode)
		}
	} else if len(texts) == 0 {
		texts = []string{"redis://127.0.0.1:6379"}
	}
	about = func(i int, err error) error {
		if len(texts) == 1 {
			return fmt.Errorf("%s: %w", source, err)
		}
		return fmt.Errorf("%s, URL %d: %w", source, i+1, err)
	}
	for i, text := range texts {
		u, err := parseAddress(text)
		if err == nil {
			err = s.security.adjust(u)
		}
		if err != nil {
			return nil, nil, about(i, err)
		}
		urls = append(urls, u)
	}
	return urls, about, nil
}

// password returns the password that redis-cli or valkey-cli would take from the environment.
func (s *Servers) password() string {
	redisCLI, _ := s.Env("REDISCLI_AUTH")
	valkeyCLI, _ := s.Env("VALKEYCLI_AUTH")
	return strings.TrimRight(cmp.Or(redisCLI, valkeyCLI), "\r\n")
}

// authenticate completes the user and password of a URL.
func (s *Servers) authenticate(u *url.URL) {
	_, colon := u.User.Password()
	switch inURL, _ := u.User.Password(); {
	case inURL != "":
	case s.password() != "":
		u.User = url.UserPassword(u.User.Username(), s.password())
	case u.User.Username() != "" && !colon: // redis://password@host, as for redis-cli
		u.User = url.UserPassword("", u.User.Username())
	}
}

// resolve reads the flags and the environment. It sends nothing.
func (s *Servers) resolve() error {
	if s.Sentinel = value.Unwrap(s.Sentinel); s.given.Changed("sentinel") && (s.Sentinel == "" || strings.HasPrefix(s.Sentinel, "-")) {
		return errors.New("--sentinel needs the name of the master, such as mymaster")
	}
	if s.failoverCluster && s.Sentinel == "" {
		return errors.New("--failover-cluster needs --sentinel NAME; for a Redis Cluster, use --cluster")
	}
	if s.Quorum && s.Replicas.On() {
		return errors.New("--replicas and --quorum cannot be used together: a quorum's masters have no replicas to wait for")
	}
	urls, about, err := s.addresses()
	if err != nil {
		return err
	}
	oneService := s.cluster || s.Sentinel != ""
	if len(urls) > 1 && !s.Quorum && !oneService {
		return errors.New("there are several URLs: say what they are with --quorum, --cluster or --sentinel NAME")
	}
	if err := s.security.load(); err != nil {
		return err
	}
	for i, u := range urls {
		s.authenticate(u)
		switch {
		case oneService && i == 0:
			err = s.resolveService(u)
		case oneService:
			err = s.resolveFurther(u, urls[0])
		default:
			err = s.resolveServer(u)
		}
		if err != nil {
			return about(i, err)
		}
	}
	s.Replicas.fit(s.readTimeout())
	return nil
}

// readTimeout returns that of the first URL, before a client fills in its default.
func (s *Servers) readTimeout() time.Duration {
	switch {
	case s.cluster:
		return s.seeds.ReadTimeout
	case s.Failover != nil:
		return s.Failover.ReadTimeout
	}
	return s.Nodes[0].ReadTimeout
}

func (s *Servers) resolveServer(u *url.URL) error {
	text := u.String()
	if u.Scheme == "unix" { // go-redis reads only absolute paths
		text = (&url.URL{Scheme: u.Scheme, User: u.User, Path: "/socket", RawQuery: u.RawQuery}).String()
	}
	node, err := redis.ParseURL(text)
	if err != nil {
		return parameterError(err)
	}
	if u.Scheme == "unix" {
		node.Addr = u.Path
	}
	node.Dialer = s.security.dialer(u, node.TLSConfig, node.DialTimeout)
	node.MaintNotificationsConfig = noMaintNotifications()
	s.Nodes = append(s.Nodes, node)
	return nil
}

// noMaintNotifications turns off the maintenance notifications of Redis Cloud and Software: the command reconnects
// when the server closes a connection. Sentinel clients ask for none.
func noMaintNotifications() *maintnotifications.Config {
	return &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
}

var errClusterDatabase = errors.New("--cluster can only lock in database 0: remove the database number, if the services use none either")

// resolveService reads the first URL of a cluster or of Sentinel, whose settings apply to all nodes.
func (s *Servers) resolveService(u *url.URL) (err error) {
	switch db, _ := database(u); {
	case u.Scheme == "unix":
		return errors.New("--cluster and --sentinel need host:port, not a socket")
	case s.cluster && db != 0:
		return errClusterDatabase
	case s.cluster:
		if s.seeds, err = redis.ParseClusterURL(u.String()); err != nil {
			return parameterError(err)
		}
		o := s.seeds
		o.Dialer = s.security.dialer(u, o.TLSConfig, o.DialTimeout)
		o.MaintNotificationsConfig = noMaintNotifications()
		if o.DialTimeout == 0 && o.DialerRetries == 0 {
			skipSilentNodes(o)
		}
		for _, addr := range o.Addrs {
			s.Nodes = append(s.Nodes, &redis.Options{Addr: addr, Username: o.Username, Password: o.Password, TLSConfig: o.TLSConfig, Dialer: o.Dialer})
		}
		return nil
	}
	if s.Failover, err = redis.ParseFailoverURL(u.String()); err != nil {
		return parameterError(err)
	}
	o := s.Failover
	if o.MasterName != "" && o.MasterName != s.Sentinel {
		return errors.New("master_name differs from --sentinel: keep one name")
	}
	o.MasterName, o.Password = s.Sentinel, cmp.Or(o.Password, s.password())
	// With its defaults, go-redis spends each dial on a sentinel that has gone silent, and never finds the new master.
	o.ReadTimeout, o.MaxRetries = cmp.Or(o.ReadTimeout, time.Second), cmp.Or(o.MaxRetries, -1)
	s.failoverCluster = s.failoverCluster || o.RouteByLatency || o.RouteRandomly // as NewUniversalClient decides
	o.RouteByLatency, o.RouteRandomly = false, false                             // doctor is to read what it has written
	o.Dialer = s.security.dialer(u, o.TLSConfig, o.DialTimeout)
	for _, addr := range o.SentinelAddrs {
		s.Nodes = append(s.Nodes, &redis.Options{Addr: addr, Username: o.SentinelUsername, Password: o.SentinelPassword, TLSConfig: o.TLSConfig, Dialer: o.Dialer})
	}
	return nil
}

// resolveFurther adds the address of another node of a cluster, or of another sentinel.
func (s *Servers) resolveFurther(u, first *url.URL) error {
	db, named := database(u)
	switch firstDB, _ := database(first); {
	case s.cluster && db != 0:
		return errClusterDatabase
	case named && db != firstDB:
		return errors.New("its database differs from that of the first URL, which applies to all")
	case u.Scheme == "unix" || u.Scheme == "rediss" && first.Scheme != "rediss":
		return errors.New("its scheme differs from that of the first URL, which applies to all")
	}
	var err error
	if _, single := redis.ParseURL(u.String()); single != nil && s.cluster {
		_, err = redis.ParseClusterURL(u.String())
	} else if single != nil {
		_, err = redis.ParseFailoverURL(u.String())
	}
	if err != nil {
		return parameterError(err)
	}
	node := *s.Nodes[0]
	node.Addr = hostPort(u)
	s.Nodes = append(s.Nodes, &node)
	if s.cluster {
		s.seeds.Addrs = append(s.seeds.Addrs, node.Addr)
	} else {
		s.Failover.SentinelAddrs = append(s.Failover.SentinelAddrs, node.Addr)
	}
	return nil
}

// Clients returns a single client or, for a quorum, one per node.
func (s *Servers) Clients() ([]redis.UniversalClient, error) {
	switch err := s.resolve(); {
	case err != nil:
		return nil, exit.Usagef("%w", err)
	case s.cluster:
		return []redis.UniversalClient{redis.NewClusterClient(s.seeds)}, nil
	case s.failoverCluster:
		return []redis.UniversalClient{redis.NewFailoverClusterClient(s.Failover)}, nil
	case s.Failover != nil:
		return []redis.UniversalClient{redis.NewFailoverClient(s.Failover)}, nil
	}
	clients := make([]redis.UniversalClient, len(s.Nodes))
	for i, node := range s.Nodes {
		options := *node // a client changes its options
		clients[i] = redis.NewClient(&options)
	}
	return clients, nil
}

// Discard closes clients without waiting: a Sentinel client's Close waits for a search for the master, which may hang.
func Discard[C io.Closer](clients ...C) {
	for _, client := range clients {
		go client.Close()
	}
}

// Manager returns a manager of the kind that the topology needs.
func (s *Servers) Manager(clients []redis.UniversalClient, opts ...redislock.Option) (*redislock.LockManager, error) {
	if s.Quorum {
		return redislock.NewQuorumManager(clients, opts...)
	}
	if r := s.Replicas; r.On() {
		opts = append(opts, redislock.WithReplicas(r.N, r.timeout))
	}
	return redislock.NewLockManager(clients[0], opts...)
}
