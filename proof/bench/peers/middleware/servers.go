package main

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/gofiber/fiber/v3"
	"github.com/gofiber/fiber/v3/middleware/idempotency"
	recovery "github.com/gofiber/fiber/v3/middleware/recover"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memory"
)

const lease = time.Second

// A server serves h until the listener is closed. All keep their records in memory.
type server func(l net.Listener, h handler) error

func (h handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // net/http notices a hang-up only after the body is read.
	w.WriteHeader(h(r.Context()))
}

func unprotected(l net.Listener, h handler) error {
	return (&http.Server{Handler: h, ReadTimeout: time.Minute}).Serve(l)
}

// Fiber's default lock has no lease, and covers only one process.
func withFiber(l net.Listener, h handler) error {
	app := fiber.New()
	app.Use(recovery.New(), idempotency.New(idempotency.Config{KeyHeader: "Idempotency-Key"}))
	app.Post("/", func(c fiber.Ctx) error { return c.SendStatus(h(c.Context())) })
	return app.Listener(l, fiber.ListenConfig{DisableStartupMessage: true})
}

// AtMostOnce needs no help from the handler, so all servers run the same one.
func withClaimonce(l net.Listener, h handler) error {
	e, err := edge.New(memory.New(), edge.Config{OneTenant: true, Ledger: dedupe.Config{
		Lease: lease, SkewMargin: 2 * lease, Logger: slog.New(slog.DiscardHandler),
	}})
	if err != nil {
		return err
	}
	return (&http.Server{Handler: e.Once("pay", dedupe.AtMostOnce(), h), ReadTimeout: time.Minute}).Serve(l)
}
