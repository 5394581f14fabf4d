//go:build unix

package connect

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/redislock/redislock/cmd/redislock/internal/value"
	"github.com/spf13/pflag"
)

// security holds the flags for TLS, which have the names of redis-cli's.
type security struct {
	on                bool
	cacert, cert, key string

	roots        *x509.CertPool // nil: those of the system
	certificates []tls.Certificate
}

func (s *security) flags(flags *pflag.FlagSet) {
	flags.BoolVar(&s.on, "tls", false, "use TLS, as with rediss://")
	flags.StringVar(&s.cacert, "cacert", "", "PEM `file` of the authority that signed the server's certificate (default: those of the system)")
	flags.StringVar(&s.cert, "cert", "", "PEM `file` of the client's certificate")
	flags.StringVar(&s.key, "key", "", "PEM `file` of that certificate's private key (default: the file of --cert)")
}

// adjust applies --tls to a URL, and refuses certificates that would not be used.
func (s *security) adjust(u *url.URL) error {
	switch {
	case u.Scheme == "rediss":
	case s.on && u.Scheme == "redis":
		u.Scheme = "rediss"
	case s.on:
		return errors.New("--tls does not apply to a socket")
	case s.cacert+s.cert+s.key != "":
		return errors.New("--cacert, --cert and --key need TLS: use rediss://, or add --tls")
	}
	return nil
}

// load reads the files.
func (s *security) load() error {
	if s.cacert != "" {
		text, err := readPEM("--cacert", s.cacert)
		if err != nil {
			return err
		}
		if s.roots = x509.NewCertPool(); !s.roots.AppendCertsFromPEM(text) {
			return errors.New("--cacert: the file has no certificate in PEM format")
		}
	}
	if s.cert == "" && s.key != "" {
		return errors.New("--key is the private key for TLS and needs --cert; the key of a lock is an argument")
	}
	if s.cert == "" {
		return nil
	}
	cert, err := readPEM("--cert", s.cert)
	if err != nil {
		return err
	}
	if !bytes.Contains(cert, []byte("-----BEGIN CERTIFICATE-----")) {
		return errors.New("--cert: the file has no certificate in PEM format")
	}
	key, err := readPEM("--key", cmp.Or(s.key, s.cert))
	if err != nil {
		return err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return fmt.Errorf("--cert needs its private key, not encrypted, in --key: %w", err)
	}
	s.certificates = []tls.Certificate{pair}
	return nil
}

// readPEM leaves the path out of its error: what was passed for it may be the private key itself.
func readPEM(flag, path string) ([]byte, error) {
	text, err := os.ReadFile(value.Unwrap(path))
	if failed, ok := errors.AsType[*os.PathError](err); ok {
		return nil, fmt.Errorf("%s: cannot read the file: %w", flag, failed.Err)
	}
	return bytes.TrimPrefix(text, []byte("\ufeff")), err
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// dialer connects to the server of a URL, and to the other nodes that it names. config is nil without TLS.
func (s *security) dialer(u *url.URL, config *tls.Config, timeout time.Duration) dialFunc {
	if config != nil {
		config.RootCAs, config.Certificates = s.roots, s.certificates
	}
	plain := &net.Dialer{
		Timeout: max(0, cmp.Or(timeout, 5*time.Second)),
		// As in go-redis, a dead peer is noticed after 45 s.
		KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second, Interval: 5 * time.Second, Count: 3},
	}
	return func(ctx context.Context, network, addr string) (conn net.Conn, err error) {
		if config == nil {
			conn, err = plain.DialContext(ctx, network, addr)
		} else {
			conn, err = dialTLS(ctx, plain, config, network, addr)
		}
		return conn, withoutWord(u, err)
	}
}

// withoutWord keeps the URL's host out of a failed lookup if it is a single word without a port. That may be a
// password, in the wrong variable or on the wrong side of the @.
func withoutWord(u *url.URL, err error) error {
	failed, ok := errors.AsType[*net.DNSError](err)
	if !ok || failed.Name != u.Host || strings.Contains(u.Host, ".") {
		return err
	}
	hidden := *failed
	hidden.Name = "of the URL's host"
	return &net.OpError{Op: "dial", Net: "tcp", Err: &hidden}
}

// dialTLS accepts a certificate for the host of the URL, as hosted clusters have one for all nodes, or for the node's
// own name.
func dialTLS(ctx context.Context, plain *net.Dialer, config *tls.Config, network, addr string) (net.Conn, error) {
	conn, err := (&tls.Dialer{NetDialer: plain, Config: config}).DialContext(ctx, network, addr)
	host, _, _ := net.SplitHostPort(addr)
	if _, wrongName := errors.AsType[x509.HostnameError](err); !wrongName || host == config.ServerName {
		return conn, err
	}
	own := config.Clone()
	own.ServerName = host
	return (&tls.Dialer{NetDialer: plain, Config: own}).DialContext(ctx, network, addr)
}
