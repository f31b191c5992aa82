package engine_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

type tracing struct{}

// A duplicate is told which run it repeats; the trace never decides anything.
func TestDuplicateHearsTheFirstRunsTrace(t *testing.T) {
	t.Parallel()
	var seen []dedupe.Observation
	cfg := byMode["rerun"]
	cfg.Trace = func(ctx context.Context) string {
		name, _ := ctx.Value(tracing{}).(string)
		if name == "panic" {
			panic("boom")
		}
		return name
	}
	cfg.Observe = func(_ context.Context, o dedupe.Observation) { seen = append(seen, o) }
	bubble(t, cfg, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		under := func(name string) context.Context { return context.WithValue(t.Context(), tracing{}, name) }
		a, err := ledgertest.Engine(l).Claim(under("first"), request(t, l, key, bodyA))
		if err != nil {
			t.Fatal(err)
		}
		ledgertest.Run(t.Context(), a.Operation, returning(nil))
		for _, name := range []string{"second", "panic", strings.Repeat("long", 40)} {
			a, err = ledgertest.Engine(l).Claim(under(name), request(t, l, key, bodyA))
			if err != nil || a.Outcome != dedupe.OutcomeReplay {
				t.Fatalf("trace %.10s: got %v, %v, want a replay", name, a.Outcome, err)
			}
			if last := seen[len(seen)-1]; last.Outcome != dedupe.OutcomeReplay || last.Trace != "first" {
				t.Errorf("trace %.10s: observed %v with the trace %q, want the first run's",
					name, last.Outcome, last.Trace)
			}
		}
		other := key
		other.ID = "other"
		if _, err := ledgertest.Engine(l).Claim(under(strings.Repeat("long", 40)),
			request(t, l, other, bodyA)); err != nil {
			t.Fatal(err)
		}
		if got := ln.Get(other).Trace; got != "" {
			t.Errorf("a trace of %d bytes was stored", len(got))
		}
	})
}

// slow takes a second for each write.
type slow struct{ *line }

func (s slow) Swap(
	ctx context.Context, key dedupe.Key, expect store.Expect, next store.Record,
) (store.Record, error) {
	time.Sleep(time.Second)
	return s.line.Swap(ctx, key, expect, next)
}

func TestObservationSaysHowLongTheStoreTook(t *testing.T) {
	t.Parallel()
	var seen []dedupe.Observation
	bubble(t, byMode["rerun"], func(t *testing.T, ln *line, _ *dedupe.Ledger) {
		cfg := byMode["rerun"]
		cfg.Observe = func(_ context.Context, o dedupe.Observation) { seen = append(seen, o) }
		l := newLedger(t, slow{ln}, cfg)
		claim(t, l, bodyA)
		claim(t, l, bodyA)
		for i, want := range []dedupe.Outcome{dedupe.OutcomeClaimed, dedupe.OutcomeBusy} {
			if o := seen[i]; o.Outcome != want || o.StoreTime != time.Second {
				t.Errorf("got %v after %v, want %v after 1s", o.Outcome, o.StoreTime, want)
			}
		}
	})
}
