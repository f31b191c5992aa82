package reconcile_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// What a runner planned for a record says nothing of what became of it since: an outcome that is unknown anew is asked
// about when it is due, not when the runner would have looked at the attempt before.
func TestAnEarlierPlanDelaysNoQuestion(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]func(*testing.T, *dedupe.Ledger, *runner){
		// As when the scan finds a worker that stalls, which then gives its operation back.
		"retryable, to be looked at in a day": func(t *testing.T, l *dedupe.Ledger, r *runner) {
			t.Helper()
			ledgertest.Run(t.Context(), claim(t, l, 1).Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{}, errDown
				})
			r.Hint(keyOf(1))
			time.Sleep(time.Minute)
		},
		"unknown, to be asked about in an hour": func(t *testing.T, l *dedupe.Ledger, _ *runner) {
			t.Helper()
			dies(t, l, 1, begins(t, newBank(), false))
			time.Sleep(6 * time.Hour)
			rec, err := l.Load(t.Context(), keyOf(1))
			if err == nil {
				_, err = decision.Resolve(t.Context(), l, rec, "ann", "the bank says no", store.StateRetryable, nil)
			}
			if err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, b := newLedger(t, memory.New(), marked), newBank()
				var known atomic.Bool // read by the runner while this test goes on
				r := newRunner(t, l,
					lookUp(func(ctx context.Context, q reconcile.Question) (string, bool, error) {
						if !known.Load() {
							return "", false, errClosed
						}
						return b.lookUp(ctx, q)
					}), settings)
				defer running(t, r)()
				earlier(t, l, r)
				known.Store(true)
				dies(t, l, 1, begins(t, b, true))
				time.Sleep(66 * time.Second)
				claim(t, l, 1) // its message comes back
				r.Hint(keyOf(1))
				time.Sleep(3 * time.Minute)
				if got := stateOf(t, l, 1); got != store.StateCompleted {
					t.Errorf("four minutes after its worker died it is %v, want completed", got)
				}
			})
		})
	}
}
