package routers

import (
	"cmp"
	"compress/gzip"
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

// pipes is a listener in memory, so that a real http.Server runs on fake time.
type pipes struct {
	conns chan net.Conn
	once  sync.Once
}

func (p *pipes) Accept() (net.Conn, error) {
	if conn, ok := <-p.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.conns) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.UnixAddr{Net: "pipe"} }

func (p *pipes) dial(context.Context, string, string) (net.Conn, error) {
	client, server := net.Pipe()
	p.conns <- server
	return client, nil
}

// serve starts a server, and returns a client that reaches only it, and never resends a request by itself.
func serve(t *testing.T, h http.Handler) *http.Client {
	listener := &pipes{conns: make(chan net.Conn)}
	server := &http.Server{Handler: h, ErrorLog: log.New(io.Discard, "", 0)}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return &http.Client{Transport: &http.Transport{DialContext: listener.dial, DisableKeepAlives: true, DisableCompression: true}}
}

func addUsers(t *testing.T) {
	t.Setenv("PASSWORD_OF_ann", "secret of ann")
	t.Setenv("PASSWORD_OF_bob", "secret of bob")
}

// A request is a POST. Its zero value is Ann's, to /orders, with a key.
type request struct {
	user, path, key        string
	signedOut, noKey, gzip bool
}

// A reply is a response with its body decompressed.
type reply struct {
	status               int
	body                 string
	cookies              []string
	replayed, compressed bool
}

func (r request) send(t *testing.T, client *http.Client) reply {
	t.Helper()
	post, err := http.NewRequest(http.MethodPost, "http://shop.test"+cmp.Or(r.path, "/orders"), nil)
	require.NoError(t, err)
	r.user = cmp.Or(r.user, "ann")
	if r.signedOut {
		post.SetBasicAuth(r.user, "expired")
	} else {
		post.SetBasicAuth(r.user, "secret of "+r.user)
	}
	if !r.noKey {
		post.Header.Set("Idempotency-Key", cmp.Or(r.key, "key"))
	}
	if r.gzip {
		post.Header.Set("Accept-Encoding", "gzip")
	}
	response, err := client.Do(post)
	require.NoError(t, err)
	defer response.Body.Close()
	got := reply{
		status:     response.StatusCode,
		cookies:    response.Header["Set-Cookie"],
		replayed:   response.Header.Get("Idempotent-Replayed") == "true",
		compressed: response.Header.Get("Content-Encoding") == "gzip",
	}
	body := response.Body
	if got.compressed {
		body, err = gzip.NewReader(body)
		require.NoError(t, err)
	}
	text, err := io.ReadAll(body)
	require.NoError(t, err)
	got.body = string(text)
	return got
}

// compress imitates a middleware for compression, of which net/http has none.
func compress(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Accept-Encoding") == "gzip" {
			w.Header().Set("Content-Encoding", "gzip")
			body := gzip.NewWriter(w)
			defer body.Close()
			w = compressor{w, body}
		}
		next.ServeHTTP(w, r)
	})
}

type compressor struct {
	http.ResponseWriter
	body io.Writer
}

func (c compressor) Write(p []byte) (int, error) { return c.body.Write(p) }
