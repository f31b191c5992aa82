// Command middleware counts how many times a retried payment is charged with each idempotency middleware and prints the
// results as a Markdown table.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/idempotency"
	recovery "github.com/gofiber/fiber/v3/middleware/recover"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

const payment = `{"cents":4200,"card":"visa"}`

// A retryScenario describes an initial request followed by one retry with the same idempotency key.
type retryScenario struct {
	name  string
	first paymentHandler // what the handler does after charging the first request
	retry string         // the retry's body

	hangUp  bool // the client hangs up after the charge
	overlap bool // the retry arrives while the first request is still being handled
}

// A paymentHandler handles a payment request and returns the HTTP status code.
type paymentHandler func(context.Context) int

func slowHandler(d time.Duration) paymentHandler {
	return func(ctx context.Context) int {
		select {
		case <-time.After(d):
			return http.StatusCreated
		case <-ctx.Done():
			return http.StatusInternalServerError
		}
	}
}

func main() {
	fmt.Fprintln(os.Stdout, "| after the charge | no middleware | Fiber | claimonce |\n|---|---|---|---|")
	for _, s := range []retryScenario{
		{name: "the handler returns 500", first: func(context.Context) int { return 500 }, retry: payment},
		{name: "the handler panics", first: func(context.Context) int { panic(http.ErrAbortHandler) }, retry: payment},
		{name: "the client hangs up", first: slowHandler(lease / 2), retry: payment, hangUp: true},
		{name: "the handler outlasts its lease", first: slowHandler(6 * lease), retry: payment, overlap: true},
		{name: "the retry reorders its JSON", first: slowHandler(0), retry: `{"card":"visa","cents":4200}`},
		{name: "the retry has a different amount", first: slowHandler(0), retry: `{"cents":1,"card":"visa"}`},
	} {
		row := "| " + s.name + " |"
		for _, serve := range []serveFunc{serveUnprotected, serveWithFiber, serveWithClaimonce} {
			charges, status, err := s.run(context.Background(), serve)
			if err != nil {
				log.Fatalf("%s: %v", s.name, err)
			}
			row += fmt.Sprintf(" %d (%d) |", charges, status)
		}
		fmt.Fprintln(os.Stdout, row)
	}
}

// run executes the scenario and returns the number of charges and the HTTP status of the retry.
func (s retryScenario) run(ctx context.Context, serve serveFunc) (int32, int, error) {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return 0, 0, err
	}
	var charges atomic.Int32
	charged, stopped := make(chan struct{}), make(chan error, 1)
	go func() {
		stopped <- serve(l, func(ctx context.Context) int {
			if charges.Add(1) > 1 {
				return http.StatusCreated
			}
			close(charged)
			return s.first(ctx)
		})
	}()
	first, hangUp := context.WithCancel(ctx)
	defer hangUp()
	responded := make(chan struct{})
	go func() {
		defer close(responded)
		_, _ = postPayment(first, l.Addr(), payment) // This request is expected to fail in several scenarios.
	}()
	select {
	case err := <-stopped:
		return 0, 0, err
	case <-charged:
	}
	switch {
	case s.hangUp:
		hangUp()
		<-time.After(2 * lease)
	case s.overlap:
		<-time.After(4 * lease)
	default:
		<-responded
	}
	status, err := postPayment(ctx, l.Addr(), s.retry)
	<-responded
	return charges.Load(), status, errors.Join(err, l.Close())
}

func postPayment(ctx context.Context, to net.Addr, body string) (int, error) {
	once := io.NopCloser(strings.NewReader(body)) // net/http cannot rewind this, so it never retries by itself.
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+to.String(), once)
	if err != nil {
		return 0, err
	}
	req.Header.Set("Idempotency-Key", "8e03978e-40d5-43e8-bc93-6894a57f9324")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

const lease = time.Second

// A serveFunc serves h until the listener is closed. Every middleware under test keeps its records in memory.
type serveFunc func(l net.Listener, h paymentHandler) error

func (h paymentHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // net/http notices a hang-up only after the body is read.
	w.WriteHeader(h(r.Context()))
}

func serveUnprotected(l net.Listener, h paymentHandler) error {
	return (&http.Server{Handler: h, ReadTimeout: time.Minute}).Serve(l)
}

// serveWithFiber uses Fiber's default lock, which has no lease and works only within a single process.
func serveWithFiber(l net.Listener, h paymentHandler) error {
	app := fiber.New()
	app.Use(recovery.New(), idempotency.New(idempotency.Config{KeyHeader: "Idempotency-Key"}))
	app.Post("/", func(c fiber.Ctx) error { return c.SendStatus(h(c.Context())) })
	return app.Listener(l, fiber.ListenConfig{DisableStartupMessage: true})
}

// serveWithClaimonce uses AtMostOnce, which requires no changes to the handler, so every server can run the same code.
func serveWithClaimonce(l net.Listener, h paymentHandler) error {
	e, err := idemhttp.New(memstore.New(), idemhttp.Config{SingleTenant: true, Dedupe: dedupe.Config{
		Lease: lease, MaxClockSkew: 2 * lease, Logger: slog.New(slog.DiscardHandler),
	}})
	if err != nil {
		return err
	}
	return (&http.Server{Handler: e.Once("pay", dedupe.AtMostOnce(), h), ReadTimeout: time.Minute}).Serve(l)
}
