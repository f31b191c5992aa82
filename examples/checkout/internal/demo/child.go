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

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/internal/testkit/stage"
)

const (
	childVariable = "CLAIMONCE_CHECKOUT_CHILD" // holds childSettings as JSON
	table         = "claimonce"
)

type childSettings struct {
	Part, Queue, Provider, Journal string
	Guess                          bool
}

// Env is what your own program would read from its configuration.
type Env struct {
	Queue, Table string
	Provider     *psp.Client
	Logger       *slog.Logger

	guess bool
}

// QuickLedger shortens minutes to seconds. Leave it out of your own program.
func (Env) QuickLedger(cfg dedupe.Config) dedupe.Config { return stage.QuickLedger(cfg) }

// Quick shortens minutes to seconds, and applies the flag -guess. Leave it out of your own program.
func (e Env) Quick(cfg consumer.Config) consumer.Config {
	if e.guess {
		cfg.Recovery = dedupe.AtLeastOnce()
	}
	return stage.Quick(cfg)
}

// Ready tells the first process that the worker has started.
func Ready() { fmt.Println(stage.Running) }

// Serve serves h until ctx ends, and tells the first process where.
func Serve(ctx context.Context, h http.Handler) error {
	server := httptest.NewServer(h)
	defer server.Close()
	fmt.Println(server.Listener.Addr())
	<-ctx.Done()
	return nil
}

func (s Shop) runChild(ctx context.Context, settings string) error {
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
	env := Env{Queue: c.Queue, Table: table, Provider: psp.NewClient(c.Provider, time.Second, nil), guess: c.Guess}
	// Warnings would flood the terminal, because most kills earn one.
	env.Logger = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	switch c.Part {
	case partAPI:
		return s.API(ctx, env)
	case partWorker:
		return s.Worker(ctx, env)
	}
	// A provider that recognised keys would hide the shop's mistakes.
	provider, err := psp.Open(psp.Config{Kind: psp.Plain, Journal: c.Journal})
	if err != nil {
		return err
	}
	return Serve(ctx, provider)
}
