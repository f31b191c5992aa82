package main

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

// sendWebhooks plays the bank, which has just accepted a transfer. It never repeats a webhook that fails.
func (w *world) sendWebhooks(s script, id string) {
	later := func() {
		if sleep(w.ctx, pendingFor) {
			w.serveWebhook(w.ctx, s.name, id)
		}
	}
	switch s.webhook {
	case early:
		w.serveWebhook(w.ctx, s.name, id)
	case once:
		w.running.Go(later)
	case twice:
		w.running.Go(later)
		w.running.Go(later)
	case never:
	}
}

// serveWebhook handles one notice in a process of its own, which can crash like a worker.
func (w *world) serveWebhook(ctx context.Context, account, id string) {
	p := &process{world: w, stop: func() {}}
	ledger, err := dedupe.NewLedger(mortalStore{w.records, &p.dead}, hurriedLedger(dedupe.Config{}))
	if err != nil {
		w.fail(err)
		return
	}
	notice, answer := strings.NewReader(fmt.Sprintf(`{"transfer":%q}`, id)), httptest.NewRecorder()
	webhook := p.service().Webhook(ledger, slog.New(slog.DiscardHandler))
	webhook.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, http.MethodPost, "/", notice))
	if !p.dead.Load() {
		w.books.tell(account, "webhook: answered %d", answer.Code)
	}
}
