package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// LIF-22: a result holds a URL that is valid for 15 minutes, and the window is 24 hours. Duplicates after 5, 16 and 60
// minutes all count as completed. Once the result has expired, it is regenerated or omitted.
func TestLIF22_AResultThatExpiresBeforeItsRecordInTheCloud(t *testing.T) {
	for name, fresh := range map[string]bool{"refreshed": true, "withheld": false} {
		t.Run(name, func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				r.Config.Ledger.Window, r.Config.AcceptShortWindow = 24*time.Hour, "as in the report"
				if fresh {
					r.Config.Ledger.Results = ledgertest.Keeper(t, results.Config{
						Regenerate: func(context.Context, store.Record) (dedupe.Result, error) {
							return engine.JSONResult("fresh"), nil
						},
					})
				}
				r.Handle = func(_ context.Context, op *dedupe.Operation, _ order) (string, error) {
					results.ValidUntil(op, time.Now().Add(15*time.Minute))
					return "signed", nil
				}
				began := time.Now()
				r.cloud.keyed("k", `{"amount":1}`)
				w := r.Start()
				for _, after := range []time.Duration{5 * time.Minute, 16 * time.Minute, time.Hour} {
					elapse(time.Until(began.Add(after)))
					id := r.cloud.keyed("k", `{"amount":1}`)
					elapse(30 * time.Second)
					if e := r.First(id); !e.Replayed || e.Disposition != queue.Acked {
						t.Errorf("after %v: told %+v, want it answered by replay", after, e)
					}
					res, err := w.Ledger().Result(t.Context(), r.cloud.wantState(keyOf("k"), store.StateCompleted))
					switch stale := after > 15*time.Minute; {
					case !stale && (err != nil || string(res.Body) != `"signed"`):
						t.Errorf("after %v: got %s, %v, want the stored result", after, res.Body, err)
					case stale && fresh && (err != nil || string(res.Body) != `"fresh"`):
						t.Errorf("after %v: got %s, %v, want a fresh one", after, res.Body, err)
					case stale && !fresh && (err != nil || res.Body != nil || res.Omitted == ""):
						t.Errorf("after %v: got %+v, %v, want it withheld", after, res, err)
					}
				}
				w.Stop()
				r.WantRuns("k", 1)
				r.cloud.wantEmpty()
			})
		})
	}
}
