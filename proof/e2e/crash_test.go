package e2e_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// killed runs a worker until the given number of handlers block on the channel, and then cuts off all its calls. Call
// end before the bubble ends.
func (r *rig) killed(at chan struct{}, handlers int, after time.Duration) (end func()) {
	r.T.Helper()
	dead, plug := r.startPlugged()
	elapse(after)
	if got := dead.Health().Running; got != handlers {
		r.T.Fatalf("%d handlers run before the kill, want %d", got, handlers)
	}
	plug.pull()
	close(at)
	dead.Cancel()
	return func() { r.T.Logf("the killed worker ended with %v", <-dead.Done) }
}

// listed are the operations that need attention.
func listed(t *testing.T, l *dedupe.Ledger) (keys []dedupe.Key) {
	t.Helper()
	for page := ""; ; {
		got, err := ledgertest.Engine(l).List(t.Context(), store.Query{Attention: true, Page: page, Limit: 10})
		if err != nil {
			t.Fatal(err)
		}
		for _, rec := range got.Records {
			keys = append(keys, rec.Key)
		}
		if page = got.Next; page == "" {
			return keys
		}
	}
}

// LIF-03: a handler asks its bank, exceeds its deadline and is killed. Whether it may run again is each handler's own
// choice. Where it may not, its message is put aside with the reason, its record is listed, and after a redrive the
// answer of the bank is its outcome.
func TestLIF03_KilledHandlerInTheCloud(t *testing.T) {
	for _, mode := range []store.Mode{store.Rerun, store.RerunUnlessBegun, store.Reconcile} {
		t.Run(mode.String(), func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				b, at := newBank(), make(chan struct{})
				r.Config.Recovery, r.Config.PendingBound = inMode(mode), time.Hour
				r.Call(func(ctx context.Context, key string, _ order) (string, error) {
					return b.call(ctx, key, func() error {
						if r.Ran("k") > 1 {
							return nil
						}
						<-at
						return context.DeadlineExceeded
					})
				})
				r.cloud.keyed("k", `{"amount":1}`)
				defer r.killed(at, 1, 5*time.Second)()
				w := r.Start()
				elapse(2 * time.Hour)
				w.Stop()
				if mode == store.Rerun { // at least once
					r.WantRuns("k", 2)
					b.wantEffects(t, "k", 2)
					r.cloud.wantState(keyOf("k"), store.StateCompleted)
					r.cloud.wantEmpty()
					return
				}
				r.WantRuns("k", 1)
				r.cloud.wantState(keyOf("k"), store.StateUnknown)
				d := r.cloud.wantDead(deadletter.Pending, `{"amount":1}`)
				if !strings.Contains(d.Attributes["Claimonce-History"], `"state":"unknown"`) {
					t.Errorf("the dead letter says %v, want the state", d.Attributes)
				}
				if got := listed(t, w.Ledger()); !slices.Equal(got, []dedupe.Key{keyOf("k")}) {
					t.Errorf("listed %v, want the unknown one", got)
				}

				r.Config.Recovery = b.lookUp(maxLatency)
				w = r.Start()
				// The workers together read the list once a minute.
				elapse(90 * time.Second)
				if mode == store.Reconcile { // The record's own mode leaves it to a person.
					seen := r.cloud.wantState(keyOf("k"), store.StateUnknown)
					_, err := decision.Resolve(t.Context(), w.Ledger(), seen, "ann", "paid", store.StateCompleted, nil)
					if err != nil {
						t.Fatal(err)
					}
				}
				r.cloud.wantState(keyOf("k"), store.StateCompleted)
				r.cloud.redrive()
				elapse(time.Minute)
				w.Stop()
				r.WantRuns("k", 1)
				b.wantEffects(t, "k", 1)
				r.cloud.wantEmpty()
				if got := listed(t, w.Ledger()); len(got) != 0 {
					t.Errorf("listed %v, want nobody alarmed any more", got)
				}
			})
		})
	}
}
