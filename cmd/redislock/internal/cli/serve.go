//go:build unix

package cli

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/exit"
	"github.com/redislock/redislock/cmd/redislock/internal/value"
	redislockui "github.com/redislock/redislock/ui"
	"github.com/spf13/cobra"
)

// breakToken names the environment variable that holds the page's token. A command-line argument would be visible to
// all users of the machine.
const breakToken = "REDISLOCK_BREAK_TOKEN"

func (a *app) serveCommand() *cobra.Command {
	var listen, title string
	var breaks bool
	cmd := &cobra.Command{
		Use:   "serve [PATTERN]",
		Short: "Show the locks on a live web page",
		Long: `Serve runs a web page that shows the held locks, their holders and their waiters, until it
is interrupted. Only this machine can reach the page, unless --listen says otherwise. Anyone
who can reach it sees everything. To connect from another machine: ssh -L 8092:localhost:8092 HOST

With --break, users can take locks away from their holders if they know the token in
$` + breakToken + ` (at least 16 bytes). The page asks for the token and a reason.`,
		Example: "  redislock serve --title 'orders, production' 'order:*'\n" +
			"  export " + breakToken + "=$(openssl rand -hex 16); redislock serve --break",
		Args: arguments(0, 1),
		RunE: func(cmd *cobra.Command, args []string) error {
			address, err := listenAddress(listen)
			if err != nil {
				return err
			}
			opts := []redislockui.Option{redislockui.WithTitle(title)}
			if len(args) > 0 {
				opts = append(opts, redislockui.WithPattern(args[0]))
			}
			if breaks {
				token, _ := a.server.Env(breakToken)
				if token = strings.TrimSpace(token); token == "" {
					return exit.Usagef("--break needs a token in $" + breakToken)
				}
				opts = append(opts, redislockui.WithBreak(token))
			}
			page, err := redislockui.New(opts...)
			if err != nil {
				return failure(err)
			}
			defer page.Close()
			return a.looking(cmd.Context(), func(ctx context.Context, _ *redislock.LockManager) error {
				return a.serve(ctx, page, address)
			}, redislock.WithObserver(page))
		},
	}
	cmd.Flags().StringVar(&listen, "listen", "127.0.0.1:8092", "address and port")
	cmd.Flags().StringVar(&title, "title", "redislock", "the title of the page")
	cmd.Flags().BoolVar(&breaks, "break", false, "let users who know the token in $"+breakToken+" take locks away")
	return cmd
}

// listenAddress reads --listen. A port alone is on this machine only.
func listenAddress(text string) (string, error) {
	text = value.Unwrap(text)
	if _, err := strconv.ParseUint(text, 10, 16); err == nil {
		text = "127.0.0.1:" + text
	}
	_, port, _ := net.SplitHostPort(text)
	if _, err := net.LookupPort("tcp", port); err != nil || port == "" || strings.Contains(text, "@") {
		return "", exit.Usagef("--listen must be an address and a port, such as 127.0.0.1:8092")
	}
	return text, nil
}

// serve returns when ctx ends.
func (a *app) serve(ctx context.Context, page *redislockui.Page, address string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return exit.Usagef("--listen: %w", err)
	}
	var handler http.Handler = page
	if addr := listener.Addr().(*net.TCPAddr); addr.IP.IsLoopback() {
		handler = onlyLocal(page)
	} else {
		a.Warn(fmt.Errorf("anyone who can reach %s can see the locks", addr))
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	server.RegisterOnShutdown(page.Close)
	ended := make(chan error, 1)
	go func() { ended <- server.Serve(listener) }() // ends with Shutdown or Close
	where := fmt.Sprintf("http://%s/", listener.Addr())
	if a.JSON {
		a.Print(a.Out, map[string]string{"url": where})
	} else {
		fmt.Fprintln(a.Out, where)
	}
	if err := a.Out.Failure(); err != nil {
		_ = server.Close()
		return err
	}
	select {
	case err := <-ended:
		return &exit.Error{Code: exit.CannotRun, Err: err}
	case <-ctx.Done():
	}
	bounded, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = server.Shutdown(bounded)
	_ = server.Close() // cuts off clients that are still reading
	<-ended
	return context.Cause(ctx)
}

// onlyLocal refuses requests addressed to another host. A website could otherwise point its own name at this machine
// and read the page through its visitors' browsers.
func onlyLocal(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		host := strings.TrimSuffix(strings.ToLower((&url.URL{Host: r.Host}).Hostname()), ".")
		if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
			http.Error(w, "open this page as localhost or 127.0.0.1", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
