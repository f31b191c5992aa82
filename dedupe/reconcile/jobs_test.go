package reconcile_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// exhaust runs an operation that is allowed one attempt and makes that attempt fail. The operation is claimed as a Job
// unless the recovery requires steps.
func exhaust(t *testing.T, records store.Store, recovery dedupe.Recovery, id int) {
	t.Helper()
	eng := dedupetest.EngineOf(newClientWith(t, records, recovery, dedupe.Config{MaxAttempts: 1}))
	req, err := eng.NewClaimRequest(keyOf(id), []byte("{}"))
	if err != nil {
		t.Fatal(err)
	}
	req.IsJob = !eng.Config().Recovery.NeedsSteps
	a, err := eng.Claim(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	dedupetest.RunHandler(t.Context(), a.Operation, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{}, dedupe.NotCommitted(errBankDown)
	})
}

func TestExhaustedOperationNeedsAnOperatorUnlessOnlyAJobHasRunIt(t *testing.T) {
	t.Parallel()
	job, sameKey := dedupe.AtLeastOnce(), dedupe.SameKey(24*time.Hour)
	type runs = []dedupe.Recovery
	for name, c := range map[string]struct {
		runs   runs
		listed int
	}{
		"a job":              {runs{job}, 0},
		"a redriven job":     {runs{job, job}, 0},
		"SameKey":            {runs{sameKey}, 1},
		"AtMostOnce":         {runs{dedupe.AtMostOnce()}, 1},
		"SameKey in between": {runs{job, sameKey, job}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				records := memstore.New()
				for _, recovery := range c.runs {
					exhaust(t, records, recovery, 0)
				}
				for _, b := range sharedBacklogs(t, newClient(t, records, job), job) {
					if b.NeedsAttention != c.listed || b.NeedsOperator != c.listed {
						t.Errorf("got %+v, want %d records that need an operator", b, c.listed)
					}
				}
			})
		})
	}
}

// sharedBacklogs runs two reconcilers and returns their backlogs. Only one of them reads the attention list, and the
// other reuses its counts.
func sharedBacklogs(t *testing.T, client *dedupe.Client, recovery dedupe.Recovery) []reconcile.Backlog {
	t.Helper()
	first, second := newTestReconciler(t, client, recovery, config{}), newTestReconciler(t, client, recovery, config{})
	defer startReconciler(t, first)()
	defer startReconciler(t, second)()
	time.Sleep(5 * time.Minute)
	return []reconcile.Backlog{first.Backlog(), second.Backlog()}
}
