package rules_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A row holds the expected result of every event for one start state.
type row struct {
	name  string
	like  string // name of the row that supplies any cells not listed here
	cells []cell
}

// A cell holds the expected outcome of one or more events. In want, the new state and the changed fields follow an
// arrow, and incidents appear in brackets. Times are relative to the event, and some names are abbreviated:
//
//	heartbeat      the time of the owner's last write
//	listed, lease  attention_at, locked_until
//	code           reason_code
//	own, new       the stored owner, a new owner
//	ops            an operator has replaced the owner, so late reports are rejected
//
// The tables assume a window of 7 days, a lease of 1 minute, a MaxClockSkew of 5 seconds, 3 attempts, and a provider
// that remembers a key for 1 hour.
type cell struct {
	events string // semicolon-separated names of events or event groups
	want   string
}

func table() []row {
	return slices.Concat(absentCells(), retryableCells(), resolvedCells(), runningCells(),
		leaseExpiredCells(), interruptedCells(), unknownCells(), endedCells(), importedCells())
}

// expand returns the cell's event names, with each group replaced by its members.
func (c cell) expand() []string {
	var events []string
	for name := range strings.SplitSeq(c.events, "; ") {
		if members, ok := groups[name]; ok {
			events = append(events, strings.Split(members, "; ")...)
		} else {
			events = append(events, name)
		}
	}
	return events
}

// wants returns the expected results, keyed by start state and then by event. It includes inherited cells.
func wants(t *testing.T) map[string]map[string]string {
	t.Helper()
	all := map[string]map[string]string{}
	for _, r := range table() {
		mine := map[string]string{}
		for _, c := range r.cells {
			for _, e := range c.expand() {
				if _, twice := mine[e]; twice {
					t.Errorf("%s: event %q is listed twice", r.name, e)
				}
				mine[e] = c.want
			}
		}
		if r.like != "" && all[r.like] == nil {
			t.Errorf("%s: inherits from row %q, which is not defined earlier in the table", r.name, r.like)
		}
		for e, want := range all[r.like] {
			if _, own := mine[e]; !own {
				mine[e] = want
			}
		}
		all[r.name] = mine
	}
	return all
}

func TestApplyMatchesTable(t *testing.T) {
	t.Parallel()
	expected := wants(t)
	for _, s := range startStates() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			for _, e := range tableEvents() {
				before := s.rec.Clone()
				d := s.rules().Apply(&s.rec, e.event, noon)
				if got, want := formatDecision(s.rec, d, noon), expected[s.name][e.name]; got != want {
					t.Errorf("%s (%s):\n got %s\nwant %s", e.name, e.about, got, want)
				}
				for _, wrong := range endViolations(s.rules(), s.rec, e.event, d, noon) {
					t.Errorf("%s: %s", e.name, wrong)
				}
				if !d.Write {
					if diff := testdiff.Diff(*d.Next, before); diff != "" {
						t.Errorf("%s: Next differs from the input although Write is false %s", e.name, diff)
					}
				}
				if diff := testdiff.Diff(s.rec, before); diff != "" {
					t.Errorf("%s: Apply modified its input %s", e.name, diff)
				}
			}
		})
	}
}

// The table must cover every combination of start state and event, so that no transition goes unreviewed.
func TestTransitionTableIsComplete(t *testing.T) {
	t.Parallel()
	expected := wants(t)
	events := map[string]bool{}
	for _, e := range tableEvents() {
		events[e.name] = true
	}
	for _, s := range startStates() {
		cells, ok := expected[s.name]
		if !ok {
			t.Errorf("start state %q has no row", s.name)
			continue
		}
		for e := range events {
			if _, ok := cells[e]; !ok {
				t.Errorf("start state %q has no cell for event %q", s.name, e)
			}
		}
		for e := range cells {
			if !events[e] {
				t.Errorf("start state %q has a cell for undefined event %q", s.name, e)
			}
		}
		delete(expected, s.name)
	}
	for _, name := range slices.Sorted(maps.Keys(expected)) {
		t.Errorf("row %q does not match any start state", name)
	}
}

// A row should list only the cells that differ from those it inherits, so that the differences stand out.
func TestTransitionTableHasNoRedundantCells(t *testing.T) {
	t.Parallel()
	expected := wants(t)
	for _, r := range table() {
		for _, c := range r.cells {
			for _, e := range c.expand() {
				if r.like != "" && expected[r.like][e] == c.want {
					t.Errorf("%s: cell %q is the same as the one inherited from %q; remove it", r.name, e, r.like)
				}
			}
		}
	}
}

// A preview must return the same result or rejection as the real decision, without writing to the store.
func TestPreviewMatchesActualDecision(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(noon))
		for _, s := range startStates() {
			for _, dec := range []triage.Decision{
				{Action: triage.ActionResolve, Step: "pay", ProviderID: "p1"},
				{Action: triage.ActionResolve, SkipSteps: true, DropMessages: s.rec.HasUnsentMessages()},
				{Action: triage.ActionAllowRetry},
				{Action: triage.ActionTerminate, Verified: true},
			} {
				verb := dec.Action
				mapStore := memstore.New()
				deduper, err := dedupe.NewClient(mapStore, dedupe.Config{})
				if err != nil {
					t.Fatal(err)
				}
				rec := s.rec
				if rec.State != store.StateAbsent {
					if _, err := mapStore.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(noon), rec); err != nil {
						t.Fatal(err)
					}
				}
				client := triage.Client{Dedupe: deduper, AuditSink: &audit.Memory{}}
				dec.By = triage.Actor{Name: "ann", Reason: "seen"}
				dec.Revision = rec.Revision
				policy, ferr := client.PlanDecision(rec, dec)
				previewed := policy.After
				if now, err := mapStore.Load(t.Context(), rec.Key); err != nil || now.State != s.rec.State ||
					now.Revision != "r1" && s.rec.State != store.StateAbsent {
					t.Fatalf("%s, %s: got %+v, %v after the preview, want the record unchanged",
						s.name, verb, now, err)
				}
				done, err := client.Decide(t.Context(), rec, dec)
				if (err == nil) != (ferr == nil) ||
					err != nil && (err.Error() != ferr.Error() || !errors.Is(ferr, sentinel.ErrNotAllowed)) {
					t.Errorf("%s, %s: the preview returned error %v, but the decision returned %v",
						s.name, verb, ferr, err)
				}
				if err != nil {
					continue
				}
				if previewed.State != done.State || !previewed.ExpiresAt.Equal(done.ExpiresAt) ||
					previewed.Attention.Reasons != done.Attention.Reasons {
					t.Errorf("%s, %s: the preview showed %+v, but the decision produced %+v",
						s.name, verb, previewed, done)
				}
			}
		}
	})
}

// decisions returns the actions that reconcilers and operators can take, keyed by name.
func decisions() map[string]func(context.Context, *dedupe.Client, store.Record) error {
	m := map[string]func(context.Context, *dedupe.Client, store.Record) error{
		"begin_reconcile": func(ctx context.Context, client *dedupe.Client, _ store.Record) error {
			_, err := engine.BeginReconcile(ctx, dedupetest.EngineOf(client), key, engine.ReconcileOptions{})
			return err
		},
	}
	for _, to := range []store.State{
		store.StateCompleted, store.StateFailed, store.StateTerminated, store.StateRetryable, store.StateUnknown,
	} {
		m["resolve to "+to.String()] = func(ctx context.Context, client *dedupe.Client, seen store.Record) error {
			return errOf(dedupetest.Resolve(ctx, client, seen, "ann", "looked", to, nil))
		}
	}
	for _, action := range []rules.OverrideAction{
		rules.ActionAllowRetry, rules.ActionDropMessages, rules.OverrideAction(9),
	} {
		m["override: "+action.String()] = func(ctx context.Context, client *dedupe.Client, seen store.Record) error {
			return errOf(unaudited.Override(ctx, client, seen, rules.OperatorOverride{
				Action: action, Operator: "ann", Reason: "looked",
			}))
		}
	}
	return m
}

// Whatever the record's state, the error for a rejected decision must include a reason.
func TestEveryRejectionIncludesAReason(t *testing.T) {
	t.Parallel()
	says := map[string]bool{}
	for _, s := range startStates() {
		for name, decide := range decisions() {
			synctest.Test(t, func(t *testing.T) {
				mapStore := newMapStore()
				client := newClient(t, mapStore, byMode["no_rerun"], dedupe.Config{})
				seen := store.Record{Key: key}
				if s.rec.State != store.StateAbsent {
					seen = atNow(s.rec)
					mapStore.Put(seen)
				}
				err := decide(t.Context(), client, seen)
				if !errors.Is(err, sentinel.ErrNotAllowed) {
					return
				}
				_, why, ok := strings.Cut(err.Error(), sentinel.ErrNotAllowed.Error())
				_, why, also := strings.Cut(why, ": ")
				if !ok || !also || len(why) < 10 {
					t.Errorf("%s, %s: error %q does not include a reason", s.name, name, err)
				}
				says[why] = true
			})
		}
	}
	if len(says) < 8 {
		t.Errorf("got only %d distinct rejection reasons: %q", len(says), slices.Sorted(maps.Keys(says)))
	}
}

func TestRejectionErrorsAreActionable(t *testing.T) {
	t.Parallel()
	running := func(r *store.Record) { r.Lease.LockedUntil = in(10 * time.Second) }
	over := func(r *store.Record) { r.Lease.LockedUntil = ago(time.Minute) }
	inProgress := func(changes ...change) store.Record {
		return with(unknown(store.RerunUnlessStarted), append([]change{func(r *store.Record) {
			r.State = store.StateInProgress
			r.Attention = store.Attention{}
		}}, changes...)...)
	}
	taken := with(unknown(store.NoRerun), func(r *store.Record) {
		r.Reconcile.Owner, r.Reconcile.Until = "another", in(time.Minute)
	})
	for name, c := range map[string]struct {
		rec    store.Record
		decide string
		want   string
	}{
		"nothing is stored":   {store.Record{Key: key}, "resolve to completed", "nothing is stored"},
		"already reconciling": {taken, "begin_reconcile", "reconciler holds the lease until 2000-01-01T00:01:05Z"},
		"owner alive":         {inProgress(running), "begin_reconcile", "presumed alive until 2000-01-01T00:00:15Z"},
		"owner alive, operator override": {
			inProgress(running), "override: allow-retry", "presumed alive until 2000-01-01T00:00:15Z",
		},
		"may run again":      {inProgress(over), "begin_reconcile", "the next delivery of its message"},
		"retryable":          {retryable(), "begin_reconcile", "waiting for its message until"},
		"attempts exhausted": {with(retryable(), exhausted), "begin_reconcile", "send its message again"},
		"retryable twice":    {retryable(), "resolve to retryable", "already retryable"},
		"completed":          {completed(), "begin_reconcile", "the outcome is already known"},
		"terminal, resolved": {completed(), "resolve to terminated", "the operation is completed and never runs again"},
		"invalid target state": {
			unknown(store.NoRerun), "resolve to unknown", "completed, failed, terminated or retryable, not unknown",
		},
		"completed, retried": {completed(), "override: allow-retry", "a new key would cause a second effect"},
		"imported, retried":  {importedAs(store.StateCompleted), "override: allow-retry", "terminate it first"},
		"terminated twice":   {terminated(), "resolve to terminated", "only if an operator allows a retry"},
		"failed by operator": {retryable(), "resolve to failed", "an operator can only terminate it"},
		"nothing to drop":    {completed(), "override: drop-messages", "no unsent messages"},
		"invalid action":     {retryable(), "override: invalid", "no such action"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				mapStore, seen := newMapStore(), c.rec
				if seen.State != store.StateAbsent {
					seen = atNow(seen)
					mapStore.Put(seen)
				}
				err := decisions()[c.decide](t.Context(), newClient(t, mapStore, byMode["no_rerun"], dedupe.Config{}),
					seen)
				if !errors.Is(err, sentinel.ErrNotAllowed) || !strings.Contains(fmt.Sprint(err), c.want) {
					t.Errorf("got %v, want ErrNotAllowed containing %q", err, c.want)
				}
			})
		})
	}
}

// If a reconciler's or operator's result is too large, the resolution is stored without it.
func TestOversizedResultDoesNotFailResolution(t *testing.T) {
	t.Parallel()
	for name, resolve := range map[string]func(*testing.T, *dedupe.Client, *store.Result) (store.Record, error){
		"reconciler": func(t *testing.T, client *dedupe.Client, res *store.Result) (store.Record, error) {
			t.Helper()
			call := with(loadRecord(t.Context(), client, key), ofKind(store.HandlerCall),
				withSteps(steps("refund started")))
			c, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), key,
				engine.ReconcileOptions{Record: &call})
			if err != nil {
				t.Fatal(err)
			}
			return c.Resolve(t.Context(), rules.Resolve{To: store.StateCompleted, Result: res, Reason: "found"})
		},
		"operator": func(t *testing.T, client *dedupe.Client, res *store.Result) (store.Record, error) {
			t.Helper()
			return dedupetest.Resolve(t.Context(), client, loadRecord(t.Context(), client, key),
				"ann", "found", store.StateCompleted, res)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ln := &faultyStore{MapStore: newMapStore()}
				client := newClient(t, sizeLimitedStore{ln}, byMode["no_rerun"], dedupe.Config{})
				inHandler(t, client, func(context.Context, *dedupe.Operation) error { return errors.New("boom") })
				rec, err := resolve(t, client, &store.Result{Status: 201, Body: []byte(incompressible(1000))})
				if err != nil || rec.State != store.StateCompleted || ln.Get(key).State != store.StateCompleted {
					t.Fatalf("got %v, %v, want completed", rec.State, err)
				}
				res := ln.Get(key).Result
				if res.Omitted != store.OmittedTooLarge || res.Status != 201 || len(res.Body) > 0 {
					t.Errorf("stored %+v, want status 201 with the body omitted as too large", res)
				}
			})
		})
	}
}

// sizeLimitedStore rejects records with a large body, like a store whose own limit is below MaxResultBytes.
type sizeLimitedStore struct{ *faultyStore }

func (s sizeLimitedStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if next.Result != nil && len(next.Result.Body) > 100 {
		return store.Record{}, fmt.Errorf("small: %w", store.ErrTooLarge)
	}
	return s.faultyStore.CompareAndSwap(ctx, key, expect, next)
}
