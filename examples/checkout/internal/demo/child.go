package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/checkout/shop"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
)

const (
	childVariable = "CLAIMONCE_CHECKOUT_CHILD" // holds childSettings as JSON
	table         = "claimonce"
)

type childSettings struct {
	Part, Queue, Provider, Journal string
	Narrator                       narrator
	Guess                          bool
}

// serve serves h until ctx ends, and tells the first process where.
func serve(ctx context.Context, h http.Handler) error {
	server := httptest.NewServer(h)
	defer server.Close()
	fmt.Println(server.Listener.Addr())
	<-ctx.Done()
	return nil
}

func runChild(ctx context.Context, settings string) error {
	// Ctrl-C reaches all four processes. A child ignores it and ends with its parent, which closes standard input.
	ctx = context.WithoutCancel(ctx)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	var c childSettings
	if err := json.Unmarshal([]byte(settings), &c); err != nil {
		return fmt.Errorf("%s: %w", childVariable, err)
	}
	s := shop.Shop{
		Queue: c.Queue, Table: table, Customer: Customer, MaxLatency: 4 * time.Second,
		Provider: bank{psp.NewClient(c.Provider, time.Second, nil), c.Narrator},
	}
	// Warnings would flood the terminal, because most kills earn one.
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	switch c.Part {
	case partAPI:
		api, err := s.API(ctx, stage.QuickLedger(dedupe.Config{Logger: logger}))
		if err != nil {
			return err
		}
		return serve(ctx, api)
	case partWorker:
		cfg := s.Worker()
		cfg.Source = sqs.Queue(c.Queue, sqs.Config{WaitTime: time.Second}) // A killed worker's poll must end soon.
		cfg.Ledger.Observe = c.Narrator.observe
		return work(ctx, cfg, logger, c.Guess)
	}
	// A provider that recognised keys would hide the shop's mistakes.
	provider, err := psp.Open(psp.Config{Kind: psp.Plain, Journal: c.Journal})
	if err != nil {
		return err
	}
	return serve(ctx, provider)
}

// work runs the worker with seconds in place of minutes.
func work(ctx context.Context, cfg consumer.Config, logger *slog.Logger, guess bool) error {
	cfg.Logger = logger
	if guess {
		cfg.Recovery = dedupe.AtLeastOnce()
	}
	c, err := consumer.New(stage.Quick(cfg))
	if err != nil {
		return err
	}
	fmt.Println(stage.Running)
	return c.Run(ctx)
}
