//go:build long

package e2e_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// wakings are what a worker may do that was stopped in its handler past its lease.
func wakings(t *testing.T) map[string]func(context.Context, *dedupe.Operation) (string, error) {
	says := func(err error) func(context.Context, *dedupe.Operation) (string, error) {
		return func(context.Context, *dedupe.Operation) (string, error) { return "", err }
	}
	return map[string]func(context.Context, *dedupe.Operation) (string, error){
		"returns its result": func(context.Context, *dedupe.Operation) (string, error) { return "RA", nil },
		"not committed":      says(dedupe.NotCommitted(errPlain)),
		"permanent":          says(dedupe.Permanent(errPlain)),
		"unknown":            says(dedupe.Unknown(errPlain)),
		"a plain error":      says(errPlain),
		"begins once more": func(ctx context.Context, op *dedupe.Operation) (string, error) {
			if _, err := op.Begin(context.WithoutCancel(ctx), "another"); !errors.Is(err, dedupe.ErrLeaseLost) {
				t.Errorf("a late mark: %v, want it refused", err)
			}
			return "RA", nil
		},
	}
}

// stalled is a run of A that is stopped after its mark and before its effect, until woken; the reconciler finds
// nothing, and B runs.
type stalled struct {
	bank  *bank
	woken chan struct{}
	wakes func(context.Context, *dedupe.Operation) (string, error)
	takes time.Duration // B's run
}

func (s *stalled) handle(r *rig) func(context.Context, *dedupe.Operation, order) (string, error) {
	return func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
		if r.Ran("k") == 1 {
			if _, err := op.Begin(ctx, charge); err != nil {
				return "", err
			}
			<-s.woken // ignores its context, as a stopped process does
			return s.wakes(ctx, op)
		}
		if err := s.bank.pay(ctx, op); err != nil {
			return "", err
		}
		return "RB", wait(ctx, s.takes)
	}
}

func (r *rig) wantLost(id string) {
	r.T.Helper()
	lost := 0
	for _, e := range r.Told(id) {
		if !errors.Is(e.Err, dedupe.ErrLeaseLost) {
			continue
		}
		if lost++; e.Disposition != queue.Abandoned {
			r.T.Errorf("told %+v, want it left alone", e)
		}
	}
	if lost != 1 {
		r.T.Errorf("told %+v, want A to say once that its lease was lost", r.Told(id))
	}
}

// LIF-18 with a reconciler: A is cut off past its lease, the bank has nothing, B runs and completes; then A wakes and
// does its bookkeeping.
func TestLIF18_StalledWorkerWakesAfterAReconciliation(t *testing.T) {
	for name, wakes := range wakings(t) {
		for _, mode := range []dedupe.Mode{dedupe.RerunUnlessBegun, dedupe.Reconcile} {
			t.Run(mode.String()+", "+name, func(t *testing.T) {
				inCloud(t, func(t *testing.T, r *rig) {
					s := &stalled{newBank(), make(chan struct{}), wakes, 0}
					r.Config.OnAbandoned, r.Config.Reconciler, r.Config.Reconcile = mode, s.bank.voids(), reconciling()
					r.Handle = s.handle(r)
					id := r.cloud.keyed("k", `{"amount":1}`)
					a, plug := r.startPlugged()
					elapse(time.Second)
					plug.pull()
					b := r.Start()
					elapse(10 * time.Minute)
					before := r.cloud.wantState(keyOf("k"), store.StateCompleted)
					plug.put()
					close(s.woken)
					elapse(10 * time.Minute)
					a.Stop()
					b.Stop()
					rec := r.cloud.wantState(keyOf("k"), store.StateCompleted)
					if rec.Revision != before.Revision || rec.Result == nil || string(rec.Result.Body) != `"RB"` {
						t.Errorf("record %+v, want it as B left it", rec)
					}
					r.wantLost(id)
					r.WantRuns("k", 2)
					s.bank.wantEffects(t, "k", 1)
					r.cloud.wantEmpty()
				})
			})
		}
	}
}

// DDB-20 with a reconciler: a worker's first attempt wakes after the same worker has claimed the operation again. Its
// writes are refused, because its token is stale. The second attempt is unaffected, and the provider is not asked about
// it.
func TestDDB20_StalledAttemptOfTheSameWorker(t *testing.T) {
	for name, wakes := range wakings(t) {
		t.Run(name, func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				s := &stalled{newBank(), make(chan struct{}), wakes, 20 * time.Minute}
				r.Config.OnAbandoned = dedupe.RerunUnlessBegun
				r.Config.Reconciler, r.Config.Reconcile = s.bank.voids(), reconciling()
				r.Config.Reconcile.Every, r.Config.Reconcile.ScanEvery, r.Config.Reconcile.Segments = time.Minute,
					time.Minute, 1
				r.Handle = s.handle(r)
				id := r.cloud.keyed("k", `{"amount":1}`)
				first, plug := r.startPlugged()
				elapse(time.Second)
				plug.pull()
				second := r.Start()
				elapse(10 * time.Minute)
				before := r.cloud.wantState(keyOf("k"), store.StateInProgress)
				if before.Attempt != 2 {
					t.Fatalf("attempt %d is in progress, want the second", before.Attempt)
				}
				plug.put()
				close(s.woken)
				elapse(2 * time.Minute)
				after := r.cloud.wantState(keyOf("k"), store.StateInProgress)
				if after.Owner != before.Owner || after.Attempt != 2 ||
					after.Fence != before.Fence || after.LockedUntil.Before(time.Now()) {
					t.Errorf("record %+v, want the second attempt's with its lease running", after)
				}
				elapse(20 * time.Minute)
				first.Stop()
				second.Stop()
				rec := r.cloud.wantState(keyOf("k"), store.StateCompleted)
				if rec.Result == nil || string(rec.Result.Body) != `"RB"` {
					t.Errorf("the result is %+v, want the second attempt's", rec.Result)
				}
				r.wantLost(id)
				r.WantRuns("k", 2)
				s.bank.wantEffects(t, "k", 1)
				if n := s.bank.questions("k"); n != 1 {
					t.Errorf("%d questions, want the one before the second attempt", n)
				}
				r.cloud.wantEmpty()
			})
		})
	}
}
