package main

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
)

// A fakeLedger maps each row's id to the bank's id. Its first write fails.
type fakeLedger struct {
	rows      map[string]string
	recovered bool
}

func (l *fakeLedger) addRow(_ context.Context, id, bankID string, _ Refund) error {
	if !l.recovered {
		l.rows, l.recovered = map[string]string{}, true
		return errors.New("the database is down")
	}
	l.rows[id] = bankID
	return nil
}

// wantNotice checks that the worker's first message completed and sent a single notice, which contains text.
func wantNotice(t *testing.T, w *consumertest.Worker, text string) {
	t.Helper()
	got := w.Outcomes[0]
	if got.Status != consumertest.Completed || len(got.Sent) != 1 || !strings.Contains(string(got.Sent[0].Body), text) {
		t.Errorf("got %s with the notices %v, want completed with one that contains %s", got.Status, got.Sent, text)
	}
}

func TestLedgerRowAndNoticeSurviveAnyCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		fake, ledger := &fakeBank{}, &fakeLedger{}
		w.Run(configWithLedger(fake.start(t), ledger.addRow, "notices"), refund17())
		wantNotice(t, w, `"result":"sent"`)
		if fake.payments() != 1 || len(ledger.rows) != 1 || ledger.rows["refund:refund-17"] != "re_1" {
			t.Errorf("got %d payments and the rows %v, want one of each", fake.payments(), ledger.rows)
		}
	})
}

// A crash can lose the first decline, in which case a second lookup confirms the next one.
func TestCustomerIsToldOfADeclineAfterAnyCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		decline := response{status: 402, body: `{"code":"account_closed"}`}
		fake, ledger := &fakeBank{script: []response{decline, decline}}, &fakeLedger{}
		status := w.Run(configWithLedger(fake.start(t), ledger.addRow, "notices"), refund17(), refund17())
		wantNotice(t, w, `"result":"declined"`)
		wantNotice(t, w, `"reason":"account_closed"`)
		if status != consumertest.Completed || fake.payments() != 0 || len(ledger.rows) != 0 {
			t.Errorf("got %s with %d payments and %d rows, want completed with none",
				status, fake.payments(), len(ledger.rows))
		}
	})
}

func TestInvalidRefundIsNotReportedAsADecline(t *testing.T) {
	t.Parallel()
	w, cfg := consumertest.New(t), configWithLedger(new(fakeBank).start(t), new(fakeLedger).addRow, "notices")
	status := w.Run(cfg, consumertest.Message("refund-17", `{"charge":"ch_1"}`))
	if notices := len(w.Outcomes[0].Sent); status != consumertest.DeadLettered || notices != 0 {
		t.Errorf("got %s with %d notices, want dead-lettered with none", status, notices)
	}
}
