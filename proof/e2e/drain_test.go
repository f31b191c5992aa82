package e2e_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// LIF-11: the worker stops mid-handler on a queue that allows one receive. Given time, the handler finishes. Otherwise
// SQS dead-letters the message, as the worker warned at startup. Nothing counts as failed, and a redrive runs it.
func TestLIF11_StopWhereTheQueueAllowsOneReceive(t *testing.T) {
	for grace, runs := range map[time.Duration]int{10 * time.Second: 1, time.Second: 2} {
		t.Run(grace.String(), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				var log page
				r.cloud.access.Logger = slog.New(slog.NewTextHandler(&log, nil))
				r.cloud.maxReceives(1)
				r.Config.Drain, r.Config.Ledger.AttemptBound = grace, 1
				r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					return "done", wait(ctx, 3*time.Second)
				}
				r.cloud.keyed("k", `{"amount":1}`)
				w := r.Start()
				elapse(time.Second)
				w.Stop()
				if !strings.Contains(log.String(), "max_receive_count=1") {
					t.Errorf("want a warning of the policy in %s", log.String())
				}
				w = r.Start()
				elapse(time.Minute)
				if runs == 2 {
					rec := r.cloud.wantState(keyOf("k"), store.StateReleased)
					if rec.Attempt != 0 || rec.NeedsAttention != 0 || len(r.cloud.letters()) != 1 {
						t.Errorf("record %+v and %d dead letters, want no attempt counted and the queue's own letter",
							rec, len(r.cloud.letters()))
					}
					r.cloud.redrive()
					elapse(time.Minute)
				}
				w.Stop()
				r.WantRuns("k", runs)
				r.cloud.wantState(keyOf("k"), store.StateCompleted)
				r.cloud.wantEmpty()
			})
		})
	}
}
