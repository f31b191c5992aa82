package engine_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// An Observe callback that calls runtime.Goexit, as t.FailNow does, must not silently stop lease renewal.
func TestGoexitInObserveDoesNotStopLeaseRenewal(t *testing.T) {
	t.Parallel()
	said := &collector{}
	var cfg dedupe.Config
	cfg.Logger = slog.New(slog.NewTextHandler(said, nil))
	cfg.Observe = func(context.Context, dedupe.Transition) { runtime.Goexit() }
	bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		reported := make(chan engine.RunResult, 1)
		op := claim(t, client, bodyA).Operation
		go func() { reported <- dedupetest.RunHandler(t.Context(), op, sleepFor(5*time.Minute)) }()
		for range 4 {
			time.Sleep(time.Minute)
			if rec := ln.Get(key); !rec.Lease.LockedUntil.After(time.Now()) {
				t.Fatalf("the lease expired at %v", rec.Lease.LockedUntil)
			}
		}
		if s := <-reported; s.State != store.StateCompleted {
			t.Errorf("got %v, %v, want completed", s.State, s.Err)
		}
	})
	if text := said.String(); !strings.Contains(text, `err="ended its goroutine"`) {
		t.Errorf("logged %q, want a report of the callback's Goexit", text)
	}
}

// The Observe callback receives the caller's context and finishes before Claim returns.
func TestClaimWaitsForObserveCallback(t *testing.T) {
	t.Parallel()
	type name struct{}
	var seen atomic.Int32
	var cfg dedupe.Config
	cfg.Observe = func(ctx context.Context, _ dedupe.Transition) {
		time.Sleep(time.Second)
		if ctx.Value(name{}) == "caller" {
			seen.Add(1)
		}
	}
	bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, _ *faultyStore, client *dedupe.Client) {
		_, err := dedupetest.EngineOf(client).Claim(context.WithValue(t.Context(), name{}, "caller"),
			request(t, client, key, bodyA))
		if err != nil || seen.Load() != 1 {
			t.Errorf("got %v and %d observations by the time the claim returned, want 1", err, seen.Load())
		}
	})
}

// When the handler returns, the engine cancels any lease renewal in flight. That must not be reported as a store error,
// but a renewal that times out must be.
func TestCanceledRenewalIsNotReportedAsStoreError(t *testing.T) {
	t.Parallel()
	const renewEvery = 20 * time.Second
	for runs, want := range map[time.Duration]int32{renewEvery + time.Second: 0, 2*renewEvery + time.Second: 1} {
		var failures atomic.Int32
		var cfg dedupe.Config
		cfg.Observe = func(_ context.Context, o dedupe.Transition) {
			if o.Err != nil {
				failures.Add(1)
			}
		}
		bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
			op := claim(t, client, bodyA).Operation
			ln.FailNext(dedupetest.Hangs)
			if s := dedupetest.RunHandler(t.Context(), op, sleepFor(runs)); s.State != store.StateCompleted {
				t.Errorf("got %v, %v, want completed", s.State, s.Err)
			}
		})
		if got := failures.Load(); got != want {
			t.Errorf("handler running for %v: got %d store errors, want %d", runs, got, want)
		}
	}
}

// misconfiguredStore is a store whose writes fail with ErrMisconfigured while broken is set.
type misconfiguredStore struct {
	*faultyStore

	broken atomic.Bool
	calls  atomic.Int32
}

func (m *misconfiguredStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if m.broken.Load() {
		m.calls.Add(1)
		return store.Record{}, fmt.Errorf("no table: %w", dedupe.ErrMisconfigured)
	}
	return m.faultyStore.CompareAndSwap(ctx, key, expect, next)
}

// Only an operator can fix a configuration error, so the engine does not retry the claim. It does retry writing a
// handler's outcome, with backoff, until the configuration is fixed.
func TestConfigurationErrorIsNotRetriedImmediately(t *testing.T) {
	t.Parallel()
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, _ *dedupe.Client) {
		m := &misconfiguredStore{faultyStore: ln}
		client := newClient(t, m, byMode["rerun"], dedupe.Config{})
		m.broken.Store(true)
		_, err := dedupetest.EngineOf(client).Claim(t.Context(), request(t, client, key, bodyA))
		if !errors.Is(err, dedupe.ErrMisconfigured) || m.calls.Load() != 2 {
			t.Errorf("got %v after %d calls, want ErrMisconfigured after 2 (claim and release)", err, m.calls.Load())
		}
		m.broken.Store(false)
		op := claim(t, client, bodyA).Operation
		m.broken.Store(true)
		m.calls.Store(0)
		reported := make(chan engine.RunResult, 1)
		go func() { reported <- dedupetest.RunHandler(t.Context(), op, returning(nil)) }()
		time.Sleep(time.Minute)
		if n := m.calls.Load(); n < 10 || n > 60 {
			t.Errorf("got %d calls in a minute, want 10 to 60 (retries with backoff)", n)
		}
		m.broken.Store(false)
		if s := <-reported; s.State != store.StateCompleted {
			t.Errorf("got %v, %v, want completed once the configuration is fixed", s.State, s.Err)
		}
	})
}

type traceKey struct{}

// The transition reported for a duplicate carries the trace of the original run. The trace never affects the outcome of
// a claim, even if it is too long or the Trace callback panics.
func TestDuplicateReportsTraceOfOriginalRun(t *testing.T) {
	t.Parallel()
	var seen []dedupe.Transition
	var cfg dedupe.Config
	cfg.Trace = func(ctx context.Context) string {
		name, _ := ctx.Value(traceKey{}).(string)
		if name == "panic" {
			panic("boom")
		}
		return name
	}
	cfg.Observe = func(_ context.Context, o dedupe.Transition) { seen = append(seen, o) }
	bubble(t, dedupe.AtLeastOnce(), cfg, func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
		under := func(name string) context.Context { return context.WithValue(t.Context(), traceKey{}, name) }
		a, err := dedupetest.EngineOf(client).Claim(under("first"), request(t, client, key, bodyA))
		if err != nil {
			t.Fatal(err)
		}
		dedupetest.RunHandler(t.Context(), a.Operation, returning(nil))
		for _, name := range []string{"second", "panic", strings.Repeat("long", 40)} {
			a, err = dedupetest.EngineOf(client).Claim(under(name), request(t, client, key, bodyA))
			if err != nil || a.Outcome != outcome.Skipped {
				t.Fatalf("trace %.10s: got %v, %v, want a replay", name, a.Outcome, err)
			}
			if last := seen[len(seen)-1]; last.Outcome != outcome.Skipped || last.Trace != "first" {
				t.Errorf("trace %.10s: observed %v with the trace %q, want the first run's",
					name, last.Outcome, last.Trace)
			}
		}
		other := key
		other.ID = "other"
		if _, err := dedupetest.EngineOf(client).Claim(under(strings.Repeat("long", 40)),
			request(t, client, other, bodyA)); err != nil {
			t.Fatal(err)
		}
		if got := ln.Get(other).Lease.Trace; got != "" {
			t.Errorf("a trace of %d bytes was stored", len(got))
		}
	})
}

// slowStore is a store that delays each write by one second.
type slowStore struct{ *faultyStore }

func (s slowStore) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	time.Sleep(time.Second)
	return s.faultyStore.CompareAndSwap(ctx, key, expect, next)
}

func TestTransitionReportsStoreLatency(t *testing.T) {
	t.Parallel()
	var seen []dedupe.Transition
	bubble(t, byMode["rerun"], dedupe.Config{}, func(t *testing.T, ln *faultyStore, _ *dedupe.Client) {
		var cfg dedupe.Config
		cfg.Observe = func(_ context.Context, o dedupe.Transition) { seen = append(seen, o) }
		client := newClient(t, slowStore{ln}, dedupe.AtLeastOnce(), cfg)
		claim(t, client, bodyA)
		claim(t, client, bodyA)
		for i, want := range []outcome.Outcome{outcome.Claimed, outcome.InProgress} {
			if o := seen[i]; o.Outcome != want || o.StoreTime != time.Second {
				t.Errorf("got %v after %v, want %v after 1s", o.Outcome, o.StoreTime, want)
			}
		}
	})
}
