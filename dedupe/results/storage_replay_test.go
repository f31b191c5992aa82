package results_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A result's replay mode and expiry determine what duplicates receive. In every case, the operation still counts as
// completed.
func TestReplayPolicies(t *testing.T) {
	t.Parallel()
	fresh := func(_ context.Context, key dedupe.Key) (dedupe.Result, error) {
		return dedupe.Result{Status: 201, Body: []byte("anew for " + key.ID)}, nil
	}
	for name, c := range map[string]struct {
		set        func(*dedupe.Operation)
		regenerate func(context.Context, dedupe.Key) (dedupe.Result, error)
		at         map[time.Duration]string // expected body by elapsed time, or "(reason)" if it is omitted
		stored     bool
	}{
		"as stored": {func(*dedupe.Operation) {}, nil, map[time.Duration]string{time.Hour: "url"}, true},
		"valid until": {
			validFor(15 * time.Minute), nil,
			map[time.Duration]string{
				5 * time.Minute: "url", 15 * time.Minute: "(no_longer_valid)",
				16 * time.Minute: "(no_longer_valid)", time.Hour: "(no_longer_valid)",
			},
			true,
		},
		"valid until, with hook": {
			validFor(15 * time.Minute), fresh,
			map[time.Duration]string{
				5 * time.Minute: "url", 16 * time.Minute: "anew for refund-4711", time.Hour: "anew for refund-4711",
			},
			true,
		},
		"regenerated": {
			replay(store.ReplayRegenerated), fresh, map[time.Duration]string{0: "anew for refund-4711"}, false,
		},
		"regenerated, no hook": {
			replay(store.ReplayRegenerated), nil, map[time.Duration]string{0: "(not_regenerated)"}, false,
		},
		"never": {
			replay(store.ReplayNever), fresh, map[time.Duration]string{0: "(not_replayable)"}, false,
		},
		"never, and no longer valid": {
			func(op *dedupe.Operation) { replay(store.ReplayNever)(op); validFor(time.Minute)(op) }, fresh,
			map[time.Duration]string{time.Hour: "(not_replayable)"},
			false,
		},
		"invalid policy": {replay("nevr"), fresh, map[time.Duration]string{0: "(not_replayable)"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				reg := newMapStore()
				client := newClient(t, reg, dedupe.AtLeastOnce(), dedupe.Config{
					Results: newResultStorage(t, results.Config{Regenerate: c.regenerate}),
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

// However the handler reports a declined purchase, its retry must not get the goods.
func TestResultOfDeclinedPurchaseIsNotRegenerated(t *testing.T) {
	t.Parallel()
	goods := func(context.Context, dedupe.Key) (dedupe.Result, error) {
		return dedupe.Result{Status: 201, Body: []byte("a fresh link")}, nil
	}
	declined := dedupe.Permanent(errors.New("declined"))
	for how, decline := range map[string]dedupetest.Handler{
		"a failure": func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			return dedupe.Result{Status: 402}, declined
		},
		"an error status": func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			return dedupe.Result{Status: 402}, nil
		},
		"a declined step": func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			_, _ = dedupe.Step(ctx, op, "charge", func(context.Context, string) (string, error) { return "", declined })
			return dedupe.Result{}, nil
		},
	} {
		for _, set := range []func(*dedupe.Operation){replay(store.ReplayRegenerated), validFor(-time.Hour)} {
			cfg := dedupe.Config{Results: newResultStorage(t, results.Config{Regenerate: goods})}
			client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), cfg)
			run := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
				func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
					set(op)
					return decline(ctx, op)
				})
			if got := replayedResult(t, client, run.Record); got.Status == 201 || len(got.Body) > 0 {
				t.Errorf("%s: got status %d and body %q, want no goods", how, got.Status, got.Body)
			}
		}
	}
}

// An error from Regenerate is returned to the caller, and the operation stays completed.
func TestRegenerateErrorIsReturnedToCaller(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]func(context.Context, dedupe.Key) (dedupe.Result, error){
		"error": func(context.Context, dedupe.Key) (dedupe.Result, error) { return dedupe.Result{}, errStore },
		"panic": func(context.Context, dedupe.Key) (dedupe.Result, error) { panic("boom") },
	} {
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{
			Results: newResultStorage(t, results.Config{Regenerate: f}),
		})
		rec := complete(t, client, dedupe.Result{Body: []byte("url")}, replay(store.ReplayRegenerated))
		if _, err := engine.FromClient(client).ReplayResult(t.Context(), rec); err == nil {
			t.Errorf("%s: ReplayResult succeeded, want an error", name)
		}
		wantOutcome(t, claim(t, client, bodyA), outcome.Skipped)
	}
}
