package main

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// giveUp is the number of questions after which the reconciler leaves a step to a person. The default is 30.
const giveUp = 1

// playPerson does what somebody on call would do in the console, until ctx ends.
func (w *world) playPerson(ctx context.Context) error {
	ledger, err := dedupe.NewLedger(w.records, hurriedLedger(dedupe.Config{}))
	if err != nil {
		return err
	}
	desk := &operator.Desk{Ledger: ledger, Trail: audit.JSONLines(io.Discard)}
	redriven := map[string]bool{}
	for sleep(ctx, time.Second) {
		unknown, _, err := desk.List(ctx, operator.Filter{State: store.StateUnknown, Limit: 1000})
		for _, rec := range unknown {
			if needsPerson(rec) {
				err = errors.Join(err, w.answer(ctx, desk, rec))
			}
		}
		if err = errors.Join(err, w.redrive(ctx, ledger, redriven)); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// needsPerson reports whether the finders are done with a record, and no request can still be on its way.
func needsPerson(rec store.Record) bool {
	declinedInDoubt := rec.NeedsAttention&store.AttentionDeclined != 0
	return (declinedInDoubt || rec.Questions >= giveUp) && time.Now().After(rec.AskFrom(maxLatency+skew+time.Second))
}

// answer looks the interrupted step up in the provider's books, and says whether it happened.
func (w *world) answer(ctx context.Context, desk *operator.Desk, rec store.Record) error {
	step, _ := rec.Interrupted()
	account := rec.Labels["account"]
	d := operator.Decision{
		Verb: operator.VerbAllowRetry, Revision: rec.Revision,
		By: operator.Actor{Name: "on call", Reason: "the provider's statement does not have it"},
	}
	for _, key := range rec.DownstreamKeys(step.Step) {
		if e, found := w.books.byKey(account, key); found {
			d.Verb, d.ProviderID, d.By.Reason = operator.VerbFinishStep, e.id, "the provider's statement has it"
		}
	}
	w.books.tell(account, "person: looks for the %s; %s", step.Step, d.By.Reason)
	_, err := desk.Decide(ctx, rec, d)
	if errors.Is(err, store.ErrConflict) { // A finder was faster.
		return nil
	}
	return err
}

// redrive sends each dead letter back once, after its record has been answered.
func (w *world) redrive(ctx context.Context, ledger *dedupe.Ledger, redriven map[string]bool) error {
	for _, dead := range w.payouts.DeadLetters() {
		key := dedupe.Key{Operation: pay.PayoutOperation, ID: dead.Attributes[queue.DefaultKeyAttribute]}
		rec, err := ledger.Load(ctx, key)
		if err != nil {
			return err
		}
		if !redriven[dead.ID] && rec.State != store.StateUnknown {
			w.books.tell(key.ID, "person: redrives the dead letter")
			w.payouts.Send(dead.Message)
			redriven[dead.ID] = true
			w.redrives.Add(1)
		}
	}
	return nil
}
