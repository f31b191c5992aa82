package demo

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/checkout/shop"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
)

var errCrashed = errors.New("exited unexpectedly")

// A restartableProcess is one part of the shop, which can be killed and started again. It is safe for concurrent use.
type restartableProcess struct {
	settings childSettings
	onCrash  func(error)
	address  atomic.Pointer[string] // address printed by the child at startup; nil while the child is down

	mu   sync.Mutex
	stop func() // kills the child; nil if it is not running
}

// start launches the child process and waits until it is ready. Canceling ctx does not stop the child.
func (p *restartableProcess) start(ctx context.Context) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stop != nil {
		return nil
	}
	program, programErr := os.Executable()
	settings, settingsErr := json.Marshal(p.settings)
	ctx, kill := context.WithCancel(context.WithoutCancel(ctx))
	cmd := exec.CommandContext(ctx, program) //nolint:gosec // The command is our own executable.
	cmd.Env = append(os.Environ(), envChild+"="+string(settings))
	cmd.Stderr = os.Stderr
	_, inErr := cmd.StdinPipe() // The pipe closes when this process exits, which makes the child exit too.
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(programErr, settingsErr, inErr, outErr, cmd.Start()); err != nil {
		kill()
		return err
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := cmd.Wait(); ctx.Err() == nil {
			p.onCrash(fmt.Errorf("the %s %w: %v", p.settings.Part, errCrashed, err))
		}
	})
	p.stop = func() {
		kill()
		wg.Wait()
	}
	var address string
	if _, err := fmt.Fscanln(out, &address); err != nil {
		return fmt.Errorf("the %s did not start: %w", p.settings.Part, err)
	}
	p.address.Store(&address)
	return nil
}

// kill sends SIGKILL and waits for the child to exit.
func (p *restartableProcess) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stop != nil {
		p.address.Store(nil)
		p.stop()
		p.stop = nil
	}
}

// ServeHTTP acts as a load balancer. It responds with 503 if the request never reached the child, and with 502 if it
// may have.
func (p *restartableProcess) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Buffer the request body. The server closes it once the response starts, and the proxy would drop the connection
	// if it were still reading.
	body, err := io.ReadAll(r.Body)
	r.Body = io.NopCloser(bytes.NewReader(body))
	address := p.address.Load()
	if address == nil || err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	proxy := httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = *address
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	}
	proxy.ServeHTTP(w, r)
}

const (
	envChild = "CLAIMONCE_CHECKOUT_CHILD" // holds childSettings as JSON
	table    = "claimonce"
)

type childSettings struct {
	Part, Queue, Provider, Journal string
	Timeline                       timelineClient
	Guess                          bool
}

// serveAndPrintAddress serves h until ctx is done, and prints the listening address for the parent process.
func serveAndPrintAddress(ctx context.Context, h http.Handler) error {
	server := httptest.NewServer(h)
	defer server.Close()
	fmt.Println(server.Listener.Addr())
	<-ctx.Done()
	return nil
}

func runChild(ctx context.Context, settings string) error {
	// Ctrl-C reaches all four processes. A child ignores it and exits when its parent does, which closes the child's
	// stdin.
	ctx = context.WithoutCancel(ctx)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	var c childSettings
	if err := json.Unmarshal([]byte(settings), &c); err != nil {
		return fmt.Errorf("%s: %w", envChild, err)
	}
	s := shop.Shop{
		Queue: c.Queue, Table: table, Customer: CustomerFromCookie, MaxLatency: 4 * time.Second,
		Provider: bankClient{fakebank.NewClient(c.Provider, time.Second, nil), c.Timeline},
	}
	// Warnings would flood the terminal, because most kills cause one.
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	switch c.Part {
	case partAPI:
		api, err := s.API(ctx, testsetup.ShortenLease(dedupe.Config{Logger: logger}))
		if err != nil {
			return err
		}
		return serveAndPrintAddress(ctx, api)
	case partWorker:
		cfg := s.Worker()
		cfg.Source = sqs.Queue(c.Queue, sqs.Config{WaitTime: time.Second}) // Keep a killed worker's poll short.
		cfg.Dedupe.Observe = c.Timeline.postTransition
		return runWorker(ctx, cfg, logger, c.Guess)
	}
	// The provider ignores idempotency keys, because deduplicating requests would hide bugs in the shop.
	provider, err := fakebank.Open(fakebank.Config{KeyBehavior: fakebank.IgnoresKeys, Journal: c.Journal})
	if err != nil {
		return err
	}
	return serveAndPrintAddress(ctx, provider)
}

// runWorker runs the worker with its timeouts shortened from minutes to seconds.
func runWorker(ctx context.Context, cfg consumer.Config, logger *slog.Logger, guess bool) error {
	cfg.Logger = logger
	cfg.Recovery = cfg.Recovery.WithMaxSearchLag(0) // Unlike a real provider's search, the fake one never lags.
	if guess {
		cfg.Recovery = dedupe.SameKey(dedupe.Forever) // This is wrong, because the provider ignores idempotency keys.
	}
	c, err := consumer.New(testsetup.ShortenTimeouts(cfg))
	if err != nil {
		return err
	}
	fmt.Println(testsetup.RunningLine)
	return c.Run(ctx)
}
