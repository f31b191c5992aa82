package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// LIF-07 on queue and table: each is delivered three times. What failed for a moment runs again; what failed for good
// is replayed as failed.
func TestLIF07_TransientAndPermanentInTheCloud(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Config.Recovery = ledgertest.Marked()
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			switch {
			case r.Ran(op.Key().ID) > 1:
				return "done", nil
			case op.Key().ID == "declined":
				return "", dedupe.Permanent(errors.New("no such account"))
			}
			return "", dedupe.NotCommitted(errPlain)
		}
		for range 3 {
			r.cloud.keyed("transient", `{"amount":1}`)
			r.cloud.keyed("declined", `{"amount":1}`)
		}
		w := r.Start()
		elapse(10 * time.Minute)
		r.WantRuns("transient", 2)
		r.cloud.wantState(keyOf("transient"), store.StateCompleted)
		r.WantRuns("declined", 1)
		r.cloud.wantState(keyOf("declined"), store.StateFailed)
		if l, d := len(r.cloud.left()), len(r.cloud.letters()); l != 0 || d != 3 {
			t.Fatalf("%d messages left and %d dead letters, want none and the three failed", l, d)
		}
		r.cloud.redrive()
		elapse(time.Minute)
		r.WantRuns("declined", 1)
		for _, m := range r.cloud.letters() {
			r.cloud.wantDead(deadletter.Failed, m.Body)
		}
		w.Stop()
	})
}

func TestUSR17_ReplayedFailureSaysSo(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Handle = workertest.Fails(dedupe.Permanent(errPlain))
		defer r.Start().Stop()
		for i, want := range []bool{false, true} {
			id := r.cloud.keyed("k", `{"amount":1}`)
			elapse(time.Minute)
			got, letter := r.First(id).Replayed, fmt.Sprint(r.cloud.letters()[i].Attributes)
			if got != want || strings.Contains(letter, `"replayed":true`) != want {
				t.Errorf("got Replayed %v and the dead letter %s, want %v in both", got, letter, want)
			}
		}
	})
}

// LIF-02: a plain error after a possible effect follows the mode and keeps the record; only "nothing happened" frees
// the claim.
func TestLIF02_PlainErrorAndNotCommitted(t *testing.T) {
	for _, c := range []struct {
		mode  store.Mode
		err   error
		state store.State
		runs  int
	}{
		{store.Rerun, errPlain, store.StateCompleted, 2},
		{store.NoRerun, errPlain, store.StateUnknown, 1},
		{store.RerunUnlessBegun, errPlain, store.StateUnknown, 1},
		{store.NoRerun, dedupe.NotCommitted(errPlain), store.StateCompleted, 2},
		{store.RerunUnlessBegun, fmt.Errorf("wrapped: %w", dedupe.NotCommitted(errPlain)), store.StateCompleted, 2},
	} {
		t.Run(fmt.Sprint(c.mode, c.state), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				r.Config.Recovery = inMode(c.mode)
				r.Config.Ledger.Lease, r.Config.Ledger.Window = 40*time.Second, 20*24*time.Hour // two settings
				r.Handle = func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					if r.Ran("k") == 1 {
						return chargeEnds(ctx, op, c.err)
					}
					return chargeEnds(ctx, op, nil)
				}
				r.cloud.keyed("k", `{"amount":1}`)
				r.Work(10 * time.Minute)
				r.WantRuns("k", c.runs)
				rec := r.cloud.wantState(keyOf("k"), c.state)
				if rec.Retry.Attempt != c.runs {
					t.Errorf("%d attempts are counted, want %d", rec.Retry.Attempt, c.runs)
				}
			})
		})
	}
}

// LIF-15 on the real queue: the stack is logged without the payload, and the heartbeat of the message that panics
// stops.
func TestLIF15_CloudPanic(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		var log page
		r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
		r.Config.Workers, r.Config.Ledger.AttemptBound = 3, 2
		r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
			if op.Key().ID == "k3" {
				var none *order
				return fmt.Sprint(none.Amount), nil
			}
			return "done", nil
		}
		for i := range 5 {
			r.cloud.keyed(fmt.Sprint("k", i+1), `{"amount":`+workertest.SecretCard+`}`)
		}
		w := r.Start()
		elapse(time.Minute)
		extends := r.cloud.server.Count("ChangeMessageVisibilityBatch")
		elapse(time.Minute)
		if n := r.cloud.server.Count("ChangeMessageVisibilityBatch"); n != extends {
			t.Errorf("%d visibility calls after all was done", n-extends)
		}
		w.Stop()
		for _, id := range []string{"k1", "k2", "k4", "k5"} {
			r.WantRuns(id, 1)
			r.cloud.wantState(keyOf(id), store.StateCompleted)
		}
		r.WantRuns("k3", 2)
		m := r.cloud.wantDead(deadletter.Exhausted, `{"amount":`+workertest.SecretCard+`}`)
		for name, v := range m.Attributes {
			if strings.HasPrefix(name, "Claimonce-") && strings.Contains(v, workertest.SecretCard) {
				t.Errorf("attribute %s quotes the payload: %q", name, v)
			}
		}
		if s := log.String(); strings.Contains(s, workertest.SecretCard) || !strings.Contains(s, "outcomes_test.go") {
			t.Errorf("want the stack in the log, and no payload: %s", s)
		}
		if got := r.cloud.left(); len(got) != 0 {
			t.Errorf("%d messages left", len(got))
		}
	})
}
