package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/redislocktest"
)

// serve is the code of the README.
func serve(stop context.Context, w *worker, tenants []string, server *http.Server, listener net.Listener) error {
	stop, stopAll := context.WithCancel(stop)
	defer stopAll()
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener); stopAll() }()
	err := w.run(stop, tenants)

	ctx, cancel := context.WithTimeout(context.Background(), stopTime)
	defer cancel()
	err = errors.Join(err, server.Shutdown(ctx), w.locks.Shutdown(ctx)) // the server first: its requests need locks
	if failed := <-served; !errors.Is(failed, http.ErrServerClosed) {
		return errors.Join(failed, err)
	}
	return err
}

func TestReadmeShowsTheTestedService(t *testing.T) {
	source, err := os.ReadFile("service_test.go")
	require.NoError(t, err)
	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	require.Contains(t, string(readme), string(regexp.MustCompile(`(?ms)^func serve.*?^}$`).Find(source)))
}

// A batch and a request are under way at the signal. The request takes its lock only when the server is stopping.
func TestServiceFinishesItsBatchAndItsRequest(t *testing.T) {
	if strconv.IntSize < 64 {
		t.Skip("the in-process Redis would cut fencing tokens short")
	}
	s := &site{Manager: redislocktest.New(t), t: t}
	stop, signal := context.WithCancel(t.Context())
	defer signal()
	exporting, stopping := make(chan struct{}), make(chan struct{})
	w := &worker{locks: s.Another(), data: s.Client(), log: s.log.logger()}
	w.export = func(_ context.Context, _ string, cursor int64) (int64, error) {
		close(exporting)
		<-stopping
		return cursor + 1, nil
	}
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		<-exporting
		signal()
		<-stopping
		assert.NoError(t, w.locks.Do(r.Context(), "order", time.Minute, func(context.Context) error { return nil }))
	})}
	server.RegisterOnShutdown(func() { close(stopping) })
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- serve(stop, w, []string{"a"}, server, listener) }()

	response, err := http.Get("http://" + listener.Addr().String())
	require.NoError(t, err)
	require.NoError(t, response.Body.Close())
	require.NoError(t, <-ended)
	require.Equal(t, int64(1), s.cursor("a"))
}
