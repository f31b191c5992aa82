package reconcile_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A misspelt step gives keys of which no provider knows: "there was no effect" is then worth nothing, and must not let
// it run again.
func TestAnAnswerAboutOtherStepsIsRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mode    dedupe.Mode
		asks    []string
		failed  bool
		refused bool
	}{
		"all":                     {dedupe.RerunUnlessBegun, []string{"pay-back", "notify"}, false, false},
		"and one more":            {dedupe.RerunUnlessBegun, []string{"x", "pay-back", "notify"}, false, false},
		"none":                    {dedupe.RerunUnlessBegun, nil, false, false},
		"misspelt":                {dedupe.RerunUnlessBegun, []string{"payback", "notify"}, false, true},
		"one of two":              {dedupe.Reconcile, []string{"pay-back"}, false, true},
		"misspelt, in mode rerun": {dedupe.Rerun, []string{"payback"}, false, false},
		"misspelt, failed":        {dedupe.Reconcile, []string{"payback"}, true, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l, w := newLedger(t, memory.New(), c.mode), &watch{}
				ledgertest.Run(t.Context(), claim(t, l, 1).Operation,
					func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
						for _, step := range []string{"pay-back", "notify"} {
							if _, err := op.Begin(ctx, step); err != nil {
								t.Error(err)
							}
						}
						return dedupe.Result{}, dedupe.Unknown(context.DeadlineExceeded)
					})
				answer := func(_ context.Context, q reconcile.Question) (reconcile.Answer, error) {
					for _, step := range c.asks {
						q.DownstreamKeys(step)
					}
					if c.failed {
						return reconcile.Failed("declined"), nil
					}
					return reconcile.NotCommitted("none of its keys is known"), nil
				}
				by := reconcile.Reconciler(reconcile.LookUp(answer))
				if c.failed {
					by = reconcile.Void(answer)
				}
				time.Sleep(5 * time.Minute)
				_, err := newRunner(t, l, by,
					with(func(c *reconcile.Config) { c.Observe = w.observe })).RunOnce(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				want := store.StateReleased
				if c.refused {
					want = store.StateUnknown
				}
				if got := stateOf(t, l, 1); got != want || len(w.events) != 1 {
					t.Fatalf("%v, told %+v; want %v", got, w.events, want)
				}
				if !c.refused {
					return
				}
				for _, name := range append(c.asks, "pay-back") {
					if err := w.events[0].Err; err == nil || !strings.Contains(err.Error(), `"`+name+`"`) {
						t.Errorf("got %v, want it to name %s", err, name)
					}
				}
			})
		})
	}
}
