package main

import (
	"bytes"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// startTestProxy runs a proxy before a server that does as serve says with each connection.
func startTestProxy(t *testing.T, roundTrip time.Duration, serve func(*net.TCPConn)) (dial func() *net.TCPConn) {
	t.Helper()
	server, err := net.Listen("tcp4", "127.0.0.1:0")
	require.NoError(t, err)
	var all sync.WaitGroup
	all.Go(func() {
		for {
			conn, err := server.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer conn.Close()
				serve(conn.(*net.TCPConn))
			})
		}
	})
	end, stop, err := os.Pipe()
	require.NoError(t, err)
	p, err := newProxy(roundTrip, 0, "127.0.0.1:0", server.Addr().String(), end)
	require.NoError(t, err)
	l, err := net.FileListener(p.listener)
	require.NoError(t, err)
	addr := l.Addr().String()
	require.NoError(t, l.Close())
	all.Go(func() { require.NoError(t, p.run()) })
	t.Cleanup(func() {
		stop.Close()
		server.Close()
		all.Wait()
		end.Close()
	})
	return func() *net.TCPConn {
		conn, err := net.Dial("tcp4", addr)
		require.NoError(t, err)
		require.NoError(t, conn.SetDeadline(time.Now().Add(20*time.Second)))
		t.Cleanup(func() { conn.Close() })
		return conn.(*net.TCPConn)
	}
}

func echo(conn *net.TCPConn) { _, _ = io.Copy(conn, conn) }

// A round trip takes what was asked for, give or take what it takes to wake somebody up: the best of
// many is judged, as the machine may be busy.
func TestProxyAddsTheConfiguredRTT(t *testing.T) {
	const roundTrip = 2 * time.Millisecond
	dial := startTestProxy(t, roundTrip, echo)
	dialled := time.Now()
	conn := dial()
	shortest := time.Hour
	for i := 0; i < 200 || shortest >= roundTrip+time.Millisecond && time.Since(dialled) < 30*time.Second; i++ {
		began := time.Now()
		_, err := conn.Write([]byte{byte(i)})
		require.NoError(t, err)
		var answer [1]byte
		_, err = io.ReadFull(conn, answer[:])
		require.NoError(t, err)
		require.Equal(t, byte(i), answer[0])
		took := time.Since(began)
		if i == 0 {
			require.GreaterOrEqual(t, time.Since(dialled), 2*roundTrip-200*time.Microsecond, "the connection had to be opened")
		}
		require.GreaterOrEqual(t, took, roundTrip-200*time.Microsecond)
		shortest = min(shortest, took)
	}
	require.Less(t, shortest, roundTrip+time.Millisecond)
	t.Log("the shortest:", shortest)
}

func TestJitterKeepsTheMeanDelay(t *testing.T) {
	const half, n = time.Millisecond, 100_000
	p, now := &proxy{half: half, jitter: 0.3}, time.Now()
	var delays []time.Duration
	var sum time.Duration
	for range n {
		now = now.Add(half)
		delay := p.delayAt(now)
		require.Equal(t, delay, p.delayAt(now.Add(half/2)), "what is sent soon after meets the same queue")
		delays, sum = append(delays, delay), sum+delay
	}
	slices.Sort(delays)
	require.InEpsilon(t, half, sum/n, 0.02)
	require.InEpsilon(t, 700*time.Microsecond, delays[0], 0.01)
	require.Greater(t, percentile(delays, 99), 19*half/10)
}

// What is sent at once arrives at once, and a round trip does not bound how much is under way.
func TestProxyDoesNotSplitBursts(t *testing.T) {
	const pieces, size = 50, 4000
	type arrival struct {
		at time.Time
		n  int
	}
	arrivals := make(chan arrival, pieces*size)
	dial := startTestProxy(t, 200*time.Millisecond, func(conn *net.TCPConn) {
		buffer := make([]byte, 1<<20)
		for {
			n, err := conn.Read(buffer)
			if err != nil {
				close(arrivals)
				return
			}
			arrivals <- arrival{time.Now(), n}
		}
	})
	conn := dial()
	time.Sleep(300 * time.Millisecond) // it is open
	began := time.Now()
	for range pieces {
		_, err := conn.Write(make([]byte, size))
		require.NoError(t, err)
		time.Sleep(2 * time.Millisecond)
	}
	sent := time.Now()
	require.NoError(t, conn.CloseWrite())
	all, whole, first := 0, 0, time.Time{}
	for one := range arrivals {
		if first.IsZero() {
			first = one.at
		}
		all += one.n
		if one.n%size == 0 {
			whole++
		}
	}
	require.Equal(t, pieces*size, all)
	require.GreaterOrEqual(t, whole, pieces/5, "pieces are not cut up")
	require.GreaterOrEqual(t, first.Sub(began), 100*time.Millisecond)
	require.Less(t, time.Since(sent), 2*time.Second, "one after another would take 5 s")
}

// Bytes stay in order and none is lost, however slowly they are taken: here nobody reads
// until more is under way than any buffer holds.
func TestProxyKeepsOrder(t *testing.T) {
	const n = 12 << 20
	dial := startTestProxy(t, time.Millisecond, func(conn *net.TCPConn) {
		time.Sleep(100 * time.Millisecond)
		echo(conn)
	})
	data := bytes.Repeat([]byte("0123456789a"), n/11)
	var all sync.WaitGroup
	defer all.Wait()
	for range 2 {
		conn := dial()
		all.Go(func() {
			_, _ = conn.Write(data)
			_ = conn.CloseWrite()
		})
		time.Sleep(50 * time.Millisecond)
		back, err := io.ReadAll(conn)
		require.NoError(t, err)
		require.True(t, bytes.Equal(data, back))
	}
}

// Who has nothing more to say still hears the answer.
func TestProxyForwardsHalfClose(t *testing.T) {
	conn := startTestProxy(t, 10*time.Millisecond, func(conn *net.TCPConn) {
		all, _ := io.ReadAll(conn)
		_, _ = conn.Write(append(all, '!'))
	})()
	_, err := conn.Write([]byte("done"))
	require.NoError(t, err)
	require.NoError(t, conn.CloseWrite())
	answer, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.Equal(t, "done!", string(answer))
}

// A server that closes a connection, or that is gone, is heard of.
func TestProxyForwardsServerDisconnect(t *testing.T) {
	conn := startTestProxy(t, 10*time.Millisecond, func(conn *net.TCPConn) { _ = conn.SetLinger(0) })()
	_, err := conn.Read(make([]byte, 1))
	require.Error(t, err)
	require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
}
