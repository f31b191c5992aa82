package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func TestWaitSaysWhetherAnOperatorIsNeededAndShowsOnlyKnownTimes(t *testing.T) {
	t.Parallel()
	const m = time.Minute
	r := rules.Rules{Lease: m, MaxAttempts: 20, Window: time.Hour, MaxSearchLag: time.Hour}
	claim := rules.Claim{
		Owner: "w", Fingerprint: "f", Mode: store.RerunUnlessStarted, HandlerKind: store.HandlerCall,
		ReconcileGroup: "g", MaxLatency: 2 * m, Role: store.RolePerform,
	}
	apply := func(rec *store.Record, e rules.Event, after time.Duration) *store.Record {
		d := r.Apply(rec, e, noon.Add(after))
		if !d.Write {
			t.Fatalf("got %+v for %s, want a write", d, e.Name())
		}
		rules.NoteHistory(rec, e, d, noon.Add(after), func(s string) string { return s })
		return d.Next
	}
	with := func(rec *store.Record, edit func(*store.Record)) *store.Record {
		c := rec.Clone()
		edit(&c)
		return &c
	}
	running := apply(&store.Record{Key: key}, claim, 0)
	if running.Reconcile != (store.ReconcileLease{}) {
		t.Errorf("got %+v in a claim, want nothing that a success would pay for", running.Reconcile)
	}
	claim.Owner = "next"
	unknown := apply(running, claim, 2*m)
	held := apply(unknown, rules.Hold{ResendAt: noon.Add(70 * m)}, 3*m)
	reserved := apply(held, rules.BeginReconcile{Token: "r", Lease: m, ReconcileGroup: "g"}, 70*m)
	cleared := apply(reserved, rules.Resolve{Token: "r", To: store.StateRetryable}, 70*m)
	allowed := apply(held, rules.Resolve{Operator: "ann", To: store.StateRetryable}, 10*m)

	for name, c := range map[string]struct {
		rec               *store.Record
		at, next          time.Duration
		planned, operator bool
	}{
		"running":             {running, m, 0, false, false},
		"unnoticed crash":     {running, 2 * m, 0, true, false},
		"forgotten crash":     {running, 19 * m, 0, false, true},
		"before the lookup":   {unknown, 2 * m, 63 * m, true, false},
		"lookup is due":       {unknown, 4 * m, 63 * m, true, false},
		"lookup is overdue":   {unknown, 19 * m, 0, false, true},
		"held":                {held, 69 * m, 70 * m, true, false},
		"hold has ended":      {held, 71 * m, 0, true, false},
		"hold is overdue":     {held, 86 * m, 0, false, true},
		"held by a burst":     {apply(unknown, rules.Hold{For: m}, 3*m), 3 * m, 0, true, false},
		"last lookup":         {reserved, 70 * m, 0, true, false},
		"cleared":             {cleared, 70 * m, 72 * m, true, false},
		"message is overdue":  {cleared, 81 * m, 0, false, true},
		"allowed by operator": {allowed, 10 * m, 0, false, false},
		"allowed long ago":    {allowed, 26 * m, 0, false, true},
		"older writer": {
			with(unknown, func(r *store.Record) { r.Reconcile.MaxSearchLag = 0 }), 2 * m, 0, true, false,
		},
		"failing lookups": {with(reserved, func(r *store.Record) { r.Reconcile.Attempts = 3 }), 70 * m, 0, false, true},
		"unclear result": {
			with(unknown, func(r *store.Record) { r.ReasonCode = store.ReasonUnclearResult }), 2 * m, 0, false, true,
		},
		"failing resends": {with(held, func(r *store.Record) {
			r.Retry.Attempt, r.Steps[0].StartedAt = 3, noon.Add(-130*m)
		}), 5 * m, 0, false, true},
	} {
		got := r.WaitOf(c.rec, noon.Add(c.at))
		want := rules.Wait{Cause: got.Cause, IsPlanned: c.planned, NeedsOperator: c.operator}
		if c.next > 0 {
			want.NextAttemptAt = noon.Add(c.next)
		}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}
