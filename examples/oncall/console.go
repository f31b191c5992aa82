package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

const allPermissions = console.View | console.ViewResults | console.ViewBodies | console.Decide | console.Redrive

// consoleOptions holds the flags that configure the console.
type consoleOptions struct {
	port     int
	approval bool
}

func openConsole(ctx context.Context, d *incidentDrill, opts consoleOptions, stdout io.Writer) error {
	return serveConsole(ctx, d, opts, func(urls ...string) {
		fmt.Fprintln(stdout, "Your payment provider is back after an outage. Make sure everyone gets paid once.")
		fmt.Fprintln(stdout, "Bob's payout was dead-lettered without running because its key could not be found. "+
			"The worker's Key setting has since been fixed, so review the dead letter and redrive it.")
		usage := "The link works once."
		if opts.approval {
			usage = "Each link signs in one operator. Propose in one tab, and approve in the other."
		}
		fmt.Fprintf(stdout, "\n  %s\n\n%s Press Ctrl-C when you are done to see how you did.\n",
			strings.Join(urls, "\n  "), usage)
		if term.IsTerminal(int(os.Stdout.Fd())) {
			go openBrowser(context.WithoutCancel(ctx), urls[0])
		}
	})
}

// serveConsole starts the console, calls ready with each operator's URL, and serves it until ctx is done.
func serveConsole(ctx context.Context, d *incidentDrill, opts consoleOptions, ready func(urls ...string)) error {
	dashboard := httptest.NewServer(d.provider)
	defer dashboard.Close()
	cfg := console.Config{
		Client: d.operator,
		Links: func(store.Record) []console.Link {
			return []console.Link{{Text: "Open the provider's dashboard", URL: dashboard.URL}}
		},
	}
	addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(opts.port))
	if opts.approval {
		return serveWithApproval(ctx, addr, cfg, ready)
	}
	cfg.Authenticate = func(*http.Request) (console.User, error) { // Serve requires its own token.
		return console.User{Name: "on-call", Permissions: allPermissions}, nil
	}
	return console.Serve(ctx, addr, cfg, func(url string) { ready(url) })
}

type operatorKey struct{}

// serveWithApproval serves one console to two operators. It tells them apart by a random path, so that one person can
// play both. That is enough only for a drill: a real site takes the name from its own sign-in.
func serveWithApproval(ctx context.Context, addr string, cfg console.Config, ready func(urls ...string)) error {
	cfg.RequireApproval = true
	cfg.Authenticate = func(r *http.Request) (console.User, error) {
		name, _ := r.Context().Value(operatorKey{}).(string)
		return console.User{Name: name, Permissions: allPermissions}, nil
	}
	pages, err := console.New(cfg)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	var urls []string
	for _, name := range []string{"kim", "lee"} {
		prefix := "/" + name + "-" + rand.Text()
		mux.Handle(prefix+"/", http.StripPrefix(prefix, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			pages.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), operatorKey{}, name)))
		})))
		urls = append(urls, "http://"+listener.Addr().String()+prefix+"/")
	}
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	serveErr := make(chan error, 1)
	go func() { serveErr <- server.Serve(listener) }()
	ready(urls...)
	select {
	case err = <-serveErr:
	case <-ctx.Done():
	}
	return errors.Join(err, pages.Close(context.WithoutCancel(ctx)), server.Close())
}

// openBrowser tries to open url in the default browser. It ignores errors because the URL is also printed.
func openBrowser(ctx context.Context, url string) {
	command := []string{"xdg-open", url}
	switch runtime.GOOS {
	case "darwin":
		command = []string{"open", url}
	case "windows":
		command = []string{"rundll32", "url.dll,FileProtocolHandler", url}
	}
	_ = exec.CommandContext(ctx, command[0], command[1:]...).Run() //nolint:gosec // We generated the URL.
}
