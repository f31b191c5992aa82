//go:build long

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A resumeBehavior describes what a handler does when it resumes after stalling in a step until its lease expired.
type resumeBehavior struct {
	err     error // error returned by the stalled step
	another bool  // whether the handler then tries to run a second step
}

func resumeBehaviors() map[string]resumeBehavior {
	return map[string]resumeBehavior{
		"returns its result":  {},
		"not committed":       {err: dedupe.NotCommitted(errPlain)},
		"permanent":           {err: dedupe.Permanent(errPlain)},
		"unknown":             {err: dedupe.Unknown(errPlain)},
		"a plain error":       {err: errPlain},
		"starts another step": {another: true},
	}
}

// stallScenario is a scenario in which worker A blocks after recording its step but before paying, until woken is
// closed. Meanwhile the reconciler finds no payment, and worker B runs the operation.
type stallScenario struct {
	bank  *bank
	woken chan struct{}
	wakes resumeBehavior
	takes time.Duration // duration of worker B's attempt
}

func (s *stallScenario) recovery() dedupe.Recovery {
	if find := s.bank.lookupFunc(true); s.wakes.another {
		recovery := reconcile.Void(maxLatency, reconcile.Step(charge, find), reconcile.Step("another", find))
		return recovery.WithMaxSearchLag(0)
	}
	return s.bank.voids(maxLatency)
}

func (s *stallScenario) handle(h *harness) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		if h.RunCount("k") > 1 {
			_, err := s.bank.payThen(ctx, op, func() error { return wait(ctx, s.takes) })
			return "RB", err
		}
		_, err := runChargeStep(ctx, op, func(string) error {
			<-s.woken // Ignore the context, as a suspended process would.
			return s.wakes.err
		})
		if s.wakes.another {
			_, late := dedupe.Step(context.WithoutCancel(ctx), op, "another",
				func(context.Context, string) (string, error) { return "late", nil })
			if !errors.Is(late, dedupe.ErrLeaseLost) {
				h.T.Errorf("step started after the lease was lost: got %v, want ErrLeaseLost", late)
			}
		}
		return "RA", err
	}
}

func (h *harness) wantLeaseLost(id string) {
	h.T.Helper()
	lost := 0
	for _, e := range h.EventsFor(id) {
		if !errors.Is(e.Err, dedupe.ErrLeaseLost) {
			continue
		}
		if lost++; e.Disposition != queue.Abandoned {
			h.T.Errorf("got %+v, want the message abandoned", e)
		}
	}
	if lost != 1 {
		h.T.Errorf("got %+v, want worker A to report a lost lease exactly once", h.EventsFor(id))
	}
}

// Worker A is disconnected until its lease expires. The reconciler finds no payment, so worker B runs and completes the
// operation. When A resumes, it must not change the record.
func TestStalledWorkerCannotChangeRecordAfterReconciliation(t *testing.T) {
	for name, wakes := range resumeBehaviors() {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				s := &stallScenario{newBank(), make(chan struct{}), wakes, 0}
				h.Config.Recovery = s.recovery()
				h.Handle = s.handle(h)
				id := h.aws.sendKeyed("k", `{"amount":1}`)
				a, plug := h.startDisconnectable()
				elapse(time.Second)
				plug.disconnect()
				b := h.StartWorker()
				elapse(10 * time.Minute)
				before := h.aws.wantState(keyOf("k"), store.StateCompleted)
				plug.reconnect()
				close(s.woken)
				elapse(10 * time.Minute)
				a.Stop()
				b.Stop()
				rec := h.aws.wantState(keyOf("k"), store.StateCompleted)
				if rec.Revision != before.Revision || rec.Result == nil || string(rec.Result.Body) != `"RB"` {
					t.Errorf("got record %+v, want it unchanged since worker B completed it", rec)
				}
				h.wantLeaseLost(id)
				h.WantRuns("k", 2)
				s.bank.wantEffects(t, "k", 1)
				h.aws.wantEmpty()
			})
		})
	}
}

// A stalled first attempt resumes after an identically configured worker in the same process has reclaimed the
// operation. The first attempt's writes are rejected because its token is stale. The second attempt is unaffected, and
// the reconciler doesn't query the provider about it.
// Reported elsewhere: the worker's name was the owner token, so a stalled attempt was mistaken for its successor.
// https://github.com/aegra/aegra/pull/547
func TestStalledAttemptDoesNotAffectRetryInSameProcess(t *testing.T) {
	for name, wakes := range resumeBehaviors() {
		t.Run(name, func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				s := &stallScenario{newBank(), make(chan struct{}), wakes, 20 * time.Minute}
				h.Config.Recovery = s.recovery()
				h.Config.Reconciler.ScanInterval,
					dedupetest.EngineTimeoutsOf(&h.Config.Dedupe).ScanSegments = time.Minute, 1
				h.Handle = s.handle(h)
				id := h.aws.sendKeyed("k", `{"amount":1}`)
				first, plug := h.startDisconnectable()
				elapse(time.Second)
				plug.disconnect()
				second := h.StartWorker()
				elapse(10 * time.Minute)
				before := h.aws.wantState(keyOf("k"), store.StateInProgress)
				if before.Retry.Attempt != 2 {
					t.Fatalf("attempt %d is in progress, want the second", before.Retry.Attempt)
				}
				plug.reconnect()
				close(s.woken)
				elapse(2 * time.Minute)
				after := h.aws.wantState(keyOf("k"), store.StateInProgress)
				if after.Lease.Owner != before.Lease.Owner || after.Retry.Attempt != 2 ||
					after.Lease.Fence != before.Lease.Fence || after.Lease.LockedUntil.Before(time.Now()) {
					t.Errorf("got record %+v, want the second attempt to still hold a valid lease", after)
				}
				elapse(20 * time.Minute)
				first.Stop()
				second.Stop()
				rec := h.aws.wantState(keyOf("k"), store.StateCompleted)
				if rec.Result == nil || string(rec.Result.Body) != `"RB"` {
					t.Errorf("got result %+v, want the second attempt's result", rec.Result)
				}
				h.wantLeaseLost(id)
				h.WantRuns("k", 2)
				s.bank.wantEffects(t, "k", 1)
				if n := s.bank.lookupCount("k"); n != 1 {
					t.Errorf("got %d lookups, want only the one before the second attempt", n)
				}
				h.aws.wantEmpty()
			})
		})
	}
}

// Handlers run for ten minutes while a reconciler repeatedly scans all records. Their leases stay valid, so the
// reconciler must leave them alone, even if the worker is disconnected for as long as its lease allows.
func TestReconcilerIgnoresLongJobWithValidLease(t *testing.T) {
	for _, c := range []struct {
		mode  store.RecoveryMode
		pause time.Duration // how long the worker is disconnected each minute
	}{
		{store.Rerun, 0},
		{store.RerunUnlessStarted, 0},
		{store.NoRerun, 0},
		{store.RerunUnlessStarted, 25 * time.Second},
		{store.NoRerun, 25 * time.Second},
	} {
		t.Run(fmt.Sprintf("%v, pauses of %v", c.mode, c.pause), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				const n = 5
				b := newBank()
				recovery := b.voids(11 * time.Second) // A short maxLatency lets the reconciler act sooner.
				h.Config.Recovery = inMode(c.mode)
				if c.mode == store.RerunUnlessStarted {
					h.Config.Recovery = recovery
				}
				h.aws.access.VisibilityTimeout = 2 * time.Minute // long enough to outlast each disconnection
				dedupetest.EngineTimeoutsOf(&h.Config.Dedupe).AttentionPollInterval = 15 * time.Second
				h.Config.Reconciler.ScanInterval = 15 * time.Second
				h.Config.Reconciler.Observe = func(_ context.Context, e reconcile.Event) {
					if e.Kind != reconcile.KindError { // Errors are expected while disconnected.
						t.Errorf("unexpected reconciler event %+v", e)
					}
				}
				h.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					return b.payThen(ctx, op, func() error { return wait(ctx, 10*time.Minute) })
				}
				for i := range n {
					h.aws.sendKeyed(fmt.Sprint("k", i), `{"amount":1}`)
				}
				busy, plug := h.startDisconnectable()
				elapse(5 * time.Second)
				for i := range n {
					// Send duplicates so that the other worker reports these records to its reconciler.
					h.aws.sendKeyed(fmt.Sprint("k", i), `{"amount":1}`)
				}
				idle := h.StartWorker()
				if c.mode != store.RerunUnlessStarted { // These workers have no reconciler of their own.
					defer h.startStandaloneReconciler(idle.Dedupe(), recovery)()
				}
				for range 9 {
					elapse(time.Minute - c.pause)
					if c.pause > 0 {
						plug.disconnect()
						elapse(c.pause)
						plug.reconnect()
					}
				}
				elapse(30 * time.Minute)
				busy.Stop()
				idle.Stop()
				for i := range n {
					id := fmt.Sprint("k", i)
					h.WantRuns(id, 1)
					b.wantEffects(t, id, 1)
					rec := h.aws.wantState(keyOf(id), store.StateCompleted)
					if rec.Retry.Attempt != 1 || rec.Downstream.VoidGeneration != 0 {
						t.Errorf("%s: got attempt %d and void generation %d, want 1 and 0",
							id, rec.Retry.Attempt, rec.Downstream.VoidGeneration)
					}
					for _, e := range h.eventsForKey(id) {
						if e.Disposition == queue.Abandoned || e.Outcome == outcome.Unknown {
							t.Errorf("got %+v, want the original worker to keep the operation", e)
						}
					}
				}
				h.aws.wantEmpty()
			})
		})
	}
}

// startStandaloneReconciler starts a standalone reconciler.
func (h *harness) startStandaloneReconciler(client *dedupe.Client, recovery dedupe.Recovery) (stop func()) {
	h.T.Helper()
	reconciler, err := reconcile.New(client, h.Operation, recovery, h.Config.Reconciler)
	if err != nil {
		h.T.Fatal(err)
	}
	ctx, cancel := context.WithCancel(h.T.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = reconciler.Run(ctx) // Run always returns nil.
	}()
	return func() { cancel(); <-done }
}
