//go:build unix

package connect

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/redislock/redislock/cmd/redislock/internal/value"
)

// This file turns what people type for a server into a URL that go-redis reads in one way only.
//
// Invariant: no error repeats any part of the text. Once a URL is malformed, any part of it may be the password.

const urlForm = "redis://user:password@host:port/database"

var (
	schemes = map[string]string{"redis": "redis", "rediss": "rediss", "valkey": "redis", "valkeys": "rediss", "unix": "unix"}

	withScheme     = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+.-]*)://`)
	withoutSlashes = regexp.MustCompile(`(?i)^(rediss?|valkeys?|unix)(:|//)`)
	hostNamedRedis = regexp.MustCompile(`(?i)^(redis|valkey):\d+(/\d*)?$`)
	withComma      = regexp.MustCompile(`(?i)[,;]\s*(rediss?|valkeys?|unix)://|[,;][^@?]*$`)
	hostAndPort    = regexp.MustCompile(`^([\pL\d_.-]+|\[[^\[\]]+\])(:(.*))?$`)
	badPercent     = regexp.MustCompile(`%([^0-9A-Fa-f]|.[^0-9A-Fa-f]|.?$)`)

	errEncode = errors.New("the user or password has a character that must be percent-encoded: " +
		"write / as %2F, ? as %3F, # as %23, % as %25 and a space as %20, or put the password in REDISCLI_AUTH")
	errNoHost = errors.New("it names no host; is a variable not set? The form is " + urlForm)
)

// parseAddress reads a URL, host:port, a host, or the path of a socket. The result has a scheme that go-redis knows.
func parseAddress(text string) (*url.URL, error) {
	text = value.Unwrap(text)
	if ip, err := netip.ParseAddr(text); err == nil && ip.Is6() && ip.IsLoopback() {
		text = "[" + text + "]"
	}
	scheme, rest := "redis", text
	switch match := withScheme.FindStringSubmatch(text); {
	case text == "":
		return nil, errors.New("it is empty; the form is " + urlForm)
	case match != nil:
		if scheme, rest = schemes[strings.ToLower(match[1])], text[len(match[0]):]; scheme == "" {
			return nil, errors.New("the scheme is unknown: use redis://, rediss:// for TLS, or unix://")
		}
	case strings.HasPrefix(text, "/"), strings.HasPrefix(text, "./"), strings.HasPrefix(text, "../"):
		return socket(&url.URL{Scheme: "unix", Path: text})
	case strings.HasPrefix(text, "unix:/"):
		scheme, rest = "unix", strings.TrimPrefix(text, "unix:")
	case withoutSlashes.MatchString(text) && !hostNamedRedis.MatchString(text):
		return nil, errors.New("the scheme must be followed by :// as in " + urlForm)
	case strings.Contains(text, "://"):
		return nil, errors.New("something precedes the scheme, such as a quote or a variable's name; the form is " + urlForm)
	}
	if err := checkParts(scheme, rest); err != nil {
		return nil, err
	}
	u, err := url.Parse(scheme + "://" + rest)
	if err != nil && strings.Contains(rest, "@") {
		return nil, errEncode
	} else if err != nil {
		return nil, errors.New("it is not of the form " + urlForm)
	}
	if err := cmp.Or(checkDatabase(u), checkSizes(u)); err != nil {
		return nil, err
	}
	if scheme == "unix" {
		return socket(u)
	}
	return u, nil
}

// checkParts checks what follows :// for all that package url and go-redis would silently drop or fill in.
func checkParts(scheme, rest string) error {
	end := strings.IndexAny(rest+"/", "/?#")
	authority, tail := rest[:end], rest[end:]
	at := strings.LastIndex(authority, "@")
	user, host := authority[:max(at, 0)], authority[at+1:]
	path, query, _ := strings.Cut(tail, "?")
	beforeValue, _, _ := strings.Cut(query, "=")
	switch parts := hostAndPort.FindStringSubmatch(host); {
	case scheme != "unix" && withComma.MatchString(authority+path):
		return errors.New("it has a comma or a semicolon: separate URLs by spaces in REDIS_URL, or repeat --url")
	case strings.Contains(tail, "#") && strings.Contains(tail, "@"), strings.Contains(beforeValue, "@"),
		strings.Contains(path, "@") && (scheme != "unix" || host != ""),
		strings.Contains(user, " "), badPercent.MatchString(user):
		return errEncode
	case strings.Contains(tail, "#"):
		return errors.New("it has a #, which would cut off the rest: write it as %23")
	case scheme == "unix" && (host != "" || path == ""):
		return errors.New("a socket needs three slashes and its whole path: unix:///run/redis.sock")
	case scheme == "unix":
	case host == "" || host[0] == ':' && strings.Count(host, ":") == 1:
		return errNoHost
	case strings.ContainsAny(host, "${}"):
		return errors.New("it has a variable that nothing has expanded")
	case parts == nil || strings.Contains(parts[3], ":"):
		return errors.New("the host is not a name, an IPv4 address or an IPv6 address in brackets; the form is " + urlForm)
	case parts[2] != "":
		if port, err := strconv.ParseUint(parts[3], 10, 16); err != nil || port == 0 {
			return errors.New("the port is not a number from 1 to 65535, or @host is missing after the password; the form is " + urlForm)
		}
	}
	if _, err := url.ParseQuery(query); err != nil {
		return errors.New("the parameters are malformed: separate them by &, and write % as %25 and ; as %3B")
	}
	return nil
}

// checkDatabase ensures that the URL names at most one database, which go-redis will select.
func checkDatabase(u *url.URL) error {
	names := u.Query()["db"]
	if path := strings.Trim(u.Path, "/"); u.Scheme != "unix" && path != "" {
		names = append(names, path)
	}
	for _, name := range names {
		if _, err := strconv.ParseUint(name, 10, 31); err != nil {
			return errors.New("the database is not a number, 0 or more; the form is " + urlForm)
		}
		if strings.TrimLeft(name, "0") != strings.TrimLeft(names[0], "0") {
			return errors.New("it names two databases: keep either /N or ?db=N")
		}
	}
	return nil
}

// sizes are the parameters by which go-redis sizes its pools and buffers. It panics, or runs out of memory, if one is huge.
var sizes = []string{
	"pool_size", "min_idle_conns", "max_idle_conns", "max_active_conns", "max_concurrent_dials", "read_buffer_size", "write_buffer_size",
	"pipeline_pool_size", "pipeline_min_idle_conns", "pipeline_read_buffer_size", "pipeline_write_buffer_size",
}

const maxSize = 1 << 24

// checkSizes leaves it to go-redis to refuse a size that is no number.
func checkSizes(u *url.URL) error {
	query := u.Query()
	for _, name := range sizes {
		for _, text := range query[name] {
			if n, _ := strconv.ParseInt(text, 10, 64); n > maxSize || n < -maxSize {
				return fmt.Errorf("the parameter %s is out of range: the limit is %d", name, maxSize)
			}
		}
	}
	return nil
}

// database returns the number of the database, and whether the URL names one.
func database(u *url.URL) (int, bool) {
	name := u.Query().Get("db")
	if name == "" && u.Scheme != "unix" {
		name = strings.Trim(u.Path, "/")
	}
	n, err := strconv.Atoi(name)
	return n, err == nil
}

func hostPort(u *url.URL) string { return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "6379")) }

// socket refuses a path that may be the rest of a password, since errors name the socket.
func socket(u *url.URL) (*url.URL, error) {
	if _, err := os.Stat(u.Path); err != nil && strings.ContainsAny(u.Path, "@?") {
		return nil, fmt.Errorf("there is no such socket, or %w", errEncode)
	}
	return u, nil
}

var parameterName = regexp.MustCompile(`^redis: invalid ([a-z_]+) (number|duration|boolean):`)

// parameterError replaces an error of go-redis about a URL that parseAddress has accepted.
func parameterError(err error) error {
	if match := parameterName.FindStringSubmatch(err.Error()); match != nil { // a name that go-redis knows
		return fmt.Errorf("the parameter %s must be a %s", match[1], match[2])
	}
	return errors.New("it has a parameter that is unknown or does not apply here (see ParseURL in go-redis), " +
		"or the password has a ?, which must be written as %3F")
}
