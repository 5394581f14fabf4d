package main

import (
	"io"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A shunned client loses its connection and gets no other, and nobody else notices.
func TestProxyBlocksOneHost(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("connects from 127.0.0.2, which this system has only as an alias")
	}
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer echo.Close()
	go func() { // until the listener is closed
		for conn, err := echo.Accept(); err == nil; conn, err = echo.Accept() {
			go func() {
				_, _ = io.Copy(conn, conn)
				conn.Close()
			}()
		}
	}()
	p, err := startProxy(echo.Addr().String(), 1)
	require.NoError(t, err)
	defer p.close()
	from := func(host string) net.Conn {
		dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(host)}}
		conn, err := dialer.Dial("tcp", p.addr)
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		return conn
	}
	answers := func(conn net.Conn) bool {
		_ = conn.SetDeadline(time.Now().Add(patience))
		_, _ = conn.Write([]byte("a"))
		_, err := io.ReadFull(conn, make([]byte, 1))
		return err == nil
	}
	one, other := from("127.0.0.2"), from("127.0.0.3")
	require.True(t, answers(one))
	require.True(t, answers(other))

	p.shun("127.0.0.2")
	require.False(t, answers(one))
	require.False(t, answers(from("127.0.0.2")))
	require.True(t, answers(other))
	require.True(t, answers(from("127.0.0.3")))

	p.heal()
	require.True(t, answers(from("127.0.0.2")))
}
