package operator_test

import (
	"context"
	"errors"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func importFailed(ctx context.Context, d *operator.Desk, keys ...dedupe.Key) operator.Import {
	return must(d.Import(ctx, must(d.PlanFailedImport(ctx, keys, operator.Pace{})), ann, operator.Pace{}))
}

// insist applies each verb in turn, with every consent.
func insist(ctx context.Context, d *operator.Desk, k dedupe.Key, verbs ...operator.Verb) {
	for _, verb := range verbs {
		rec := must(d.Ledger.Load(ctx, k))
		must(d.Decide(ctx, rec, operator.Decision{
			Verb: verb, By: ann, Revision: rec.Revision, Resend: "the shop", SecondEffect: true, SkipSteps: true,
		}))
	}
}

// After a mismatch, a client is told to use a new key. That would pay a completed operation again.
func TestARetryThatWasTakenBackLeavesADuplicateItsAnswer(t *testing.T) {
	t.Parallel()
	lost := lostKeys(1)[0]
	answers := map[operator.Verb]error{operator.VerbResolve: nil, operator.VerbFail: dedupe.ErrFailed}
	for name, reopen := range map[string]func(context.Context, *operator.Desk){
		"imported as done": func(ctx context.Context, d *operator.Desk) {
			must(importAll(ctx, d, lost))
			insist(ctx, d, lost, operator.VerbAllowRetry)
		},
		"imported as failed": func(ctx context.Context, d *operator.Desk) {
			importFailed(ctx, d, lost)
			insist(ctx, d, lost, operator.VerbAllowRetry)
		},
		"forgotten": func(ctx context.Context, d *operator.Desk) {
			deliver(ctx, d, lost, nil)
			insist(ctx, d, lost, operator.VerbForget)
		},
	} {
		for verb, want := range answers {
			d, _ := newDesk(nil)
			reopen(t.Context(), d)
			insist(t.Context(), d, lost, verb)
			reply, err := dedupe.Do(t.Context(), d.Ledger, lost, []byte(`{}`), dedupe.AtMostOnce(),
				func(context.Context, *dedupe.Operation) (string, error) { return "ran", nil })
			if !errors.Is(err, want) || !reply.Replayed {
				t.Errorf("%s, then %s: got %+v, %v, want a duplicate with the error %v", name, verb, reply, err, want)
			}
		}
	}
}

// A duplicate would say that the work is committed. A shared name would advise a rename, which frees every key.
func TestAProducerGetsAnImportedFailure(t *testing.T) {
	t.Parallel()
	d, _ := newDesk(nil)
	lost := lostKeys(1)[0]
	importFailed(t.Context(), d, lost)
	stored := must(d.Ledger.Load(t.Context(), lost))
	sender := outbox.SendFunc(func(context.Context, store.Dispatch) error { return nil })
	producer := must(dedupe.NewLedger(memory.New(), dedupe.Config{Sender: sender}))
	err := outbox.Stage(t.Context(), producer, lost, []dedupe.Outgoing{{To: "payouts"}},
		func(store.Expect, store.Record) (store.Record, error) { return stored, store.ErrConflict })
	if !errors.Is(err, dedupe.ErrFailed) {
		t.Errorf("got %v, want %v", err, dedupe.ErrFailed)
	}
}
