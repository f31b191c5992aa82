package rules_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

func TestEachTimestampUsesTheSaferClock(t *testing.T) {
	t.Parallel()
	r := startState{}.rules()
	r.ClockGap = time.Hour
	earlier, later := noon, noon.Add(r.ClockGap)
	apply := func(rec *store.Record, ev rules.Event) *store.Record { return r.Apply(rec, ev, earlier).Next }

	claimed := apply(&store.Record{Key: key}, rules.Claim{Owner: "w", Fingerprint: "f", Mode: store.RerunUnlessStarted})
	started := apply(claimed, rules.StartStep{Owner: "w", Step: "pay", KeyTTL: time.Minute})
	unknown := apply(started, rules.MarkUnknown{Owner: "w"})
	reserved := apply(unknown, rules.BeginReconcile{Token: "r", Lease: time.Minute, ReliesOnKey: true})
	ended := apply(reserved, operatorResolve(store.StateCompleted))

	for name, c := range map[string]struct{ got, want time.Time }{
		"the fencing token":        {time.UnixMilli(claimed.Lease.Fence), earlier},
		"CreatedAt":                {claimed.CreatedAt, earlier},
		"ClaimedAt":                {claimed.Lease.ClaimedAt, earlier},
		"FirstAttemptAt":           {claimed.Retry.FirstAttemptAt, earlier},
		"a step's StartedAt":       {started.Steps[0].StartedAt, earlier},
		"KeyExpiresAt":             {started.Downstream.KeyExpiresAt, earlier.Add(45 * time.Second)},
		"Attention.At":             {unknown.Attention.At, earlier},
		"a claim's LockedUntil":    {claimed.Lease.LockedUntil, later.Add(lease)},
		"a step's LockedUntil":     {started.Lease.LockedUntil, later.Add(lease)},
		"a claim's HeartbeatAt":    {claimed.Lease.HeartbeatAt, later},
		"an outcome's HeartbeatAt": {unknown.Lease.HeartbeatAt, later},
		"a reconciler's lease":     {reserved.Reconcile.Until, later.Add(time.Minute)},
		"DecidedAt":                {ended.DecidedAt, later},
		"EndedAt":                  {ended.EndedAt, later},
		"ExpiresAt":                {ended.ExpiresAt, later.Add(window + maxClockSkew)},
	} {
		if !c.got.Equal(c.want) {
			t.Errorf("%s: got %v, want %v", name, c.got, c.want)
		}
	}
}
