package consumertest

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file calls lookup functions through a real reconciler, so that they get the same query and context as in
// production.

// runLookup makes the reconciler run its next lookup for rec. w must be configured with only rec's operation.
func (w *crashableWorker) runLookup(ctx context.Context, rec store.Record) (found bool, _ error) {
	cfg := w.cfg.Reconciler
	cfg.ScanInterval = reconcile.NeverScan
	cfg.Observe = func(ctx context.Context, e reconcile.Event) {
		if observe := w.cfg.Reconciler.Observe; observe != nil && !w.crashed.Load() {
			observe(ctx, e)
		}
		found = found || e.Found
		w.outcome.Err = cmp.Or(e.Err, w.outcome.Err)
	}
	operation := rec.Key.Operation
	recovery := recoveryOf(operation, w.cfg)
	if engine.RecoveryPolicyOf(recovery).Lookups != nil { // Tests skip every wait, so one lookup settles the outcome.
		recovery = recovery.WithMaxSearchLag(0)
	}
	r, err := reconcile.New(w.consumer.Dedupe(), operation, recovery, cfg)
	if err == nil {
		err = backdateRecord(ctx, w.Store, rec, engine.HooksOf(r).NextLookupAt(rec))
	}
	if err == nil {
		err = r.RunOnce(ctx)
	}
	return found, cmp.Or(context.Cause(ctx), err)
}

// A lookupResult is a lookup function's answer, as the reconciler understood it.
type lookupResult struct {
	id    string
	found bool
	err   error
}

// lookUpCopy looks up the interrupted step of rec, whose outcome must be unknown. It uses a separate store, so the
// test's records don't change. If the lookup function fails, its error is part of the result.
func (w *Worker) lookUpCopy(ctx context.Context, cfg consumer.Config, rec store.Record) (lookupResult, error) {
	cfg.Reconciler.Observe = nil // The copy is not one of the test's operations.
	records := memstore.New()
	cw, err := w.startCrashableWorker(configForOperation(rec.Key.Operation, cfg), records, &Outcome{})
	if err != nil {
		return lookupResult{}, err
	}
	if _, err := records.CompareAndSwap(ctx, rec.Key, store.AbsentAt(time.Now()), rec); err != nil {
		return lookupResult{}, err
	}
	found, err := cw.runLookup(ctx, rec)
	if err != nil {
		return lookupResult{}, err
	}
	result := lookupResult{found: found, err: cw.outcome.Err}
	interrupted, _ := rec.InterruptedStep()
	resolved, err := records.Load(ctx, rec.Key)
	for _, step := range resolved.Steps {
		if step.Name == interrupted.Name {
			result.id = step.ProviderID
		}
	}
	return result, err
}

// checkLookupFalsePositive tests a lookup function that has just found rec's step, by looking up a copy of the
// operation under a key that was never sent to the provider. A function that searches by customer and amount, for
// example, finds the copy too, and in production would leave the customer's second payout unpaid.
func (w *Worker) checkLookupFalsePositive(ctx context.Context, cfg consumer.Config, rec store.Record) error {
	for _, unsent := range unsentCopies(rec) {
		got, err := w.lookUpCopy(ctx, cfg, unsent)
		if err != nil {
			return err
		}
		if step, _ := rec.InterruptedStep(); got.found {
			w.t.Errorf("consumertest: the lookup function of the step %s also finds a key that was never sent; "+
				"make it search for Query.DownstreamKey; see docs/runbooks.md#lookup-finds-a-key-that-was-never-sent",
				step.Name)
		}
	}
	return nil
}

// unsentCopies returns copies of rec under a key that was never sent to the provider.
//
// A lookup function may legitimately search by labels that hold the key, so those labels are also changed. If the key
// consists of several fields, each copy changes the label for just one of them, to catch a function that ignores that
// field.
func unsentCopies(rec store.Record) (copies []store.Record) {
	const id = "never-sent"
	for field := range strings.SplitSeq(rec.Key.ID, ",") {
		unsent := rec.Clone()
		unsent.Key.ID = id
		for name, value := range unsent.Labels {
			if keytext.Key(value) == rec.Key.ID || keytext.EscapeField(value) == field {
				unsent.Labels[name] = id
			}
		}
		copies = append(copies, unsent)
	}
	return copies
}
