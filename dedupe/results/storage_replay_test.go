package results_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store"
)

// A result's replay mode and expiry determine what duplicates receive. In every case, the operation still counts as
// completed.
func TestReplayPolicies(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		set    func(*dedupe.Operation)
		at     map[time.Duration]string // expected body by elapsed time, or "(reason)" if it is omitted
		stored bool
	}{
		"as stored": {func(*dedupe.Operation) {}, map[time.Duration]string{time.Hour: "url"}, true},
		"valid until": {
			validFor(15 * time.Minute),
			map[time.Duration]string{
				5 * time.Minute: "url", 15 * time.Minute: "(no_longer_valid)",
				16 * time.Minute: "(no_longer_valid)", time.Hour: "(no_longer_valid)",
			},
			true,
		},
		"regenerated": {
			replay(store.ReplayRegenerated), map[time.Duration]string{0: "(not_regenerated)"}, false,
		},
		"never": {
			replay(store.ReplayNever), map[time.Duration]string{0: "(not_replayable)"}, false,
		},
		"never, and no longer valid": {
			func(op *dedupe.Operation) { replay(store.ReplayNever)(op); validFor(time.Minute)(op) },
			map[time.Duration]string{time.Hour: "(not_replayable)"},
			false,
		},
		"invalid policy": {replay("nevr"), map[time.Duration]string{0: "(not_replayable)"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				reg := newMapStore()
				client := newClient(t, reg, dedupe.AtLeastOnce(), dedupe.Config{
					Results: newResultStorage(t, results.Config{}),
				})
				complete(t, client, dedupe.Result{Status: 201, Body: []byte("url")}, c.set)
				if stored := len(reg.Get(key).Result.Body) > 0; stored != c.stored {
					t.Errorf("stored %v, want %v", stored, c.stored)
				}
				start := time.Now()
				for _, d := range []time.Duration{0, 5 * time.Minute, 15 * time.Minute, 16 * time.Minute, time.Hour} {
					want, ok := c.at[d]
					if !ok {
						continue
					}
					time.Sleep(d - time.Since(start))
					a := claim(t, client, bodyA)
					wantOutcome(t, a, outcome.Skipped)
					res := replayedResult(t, client, a.Record)
					got := string(res.Body)
					if res.Omitted != "" {
						got = "(" + res.Omitted + ")" + got
					}
					if got != want || res.Status != 201 {
						t.Errorf("after %v: got %s, status %d; want %s", d, got, res.Status, want)
					}
				}
			})
		})
	}
}
