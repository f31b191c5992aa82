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

// exhaust fails the only attempt of an operation. Its handler is a Job, unless the recovery needs steps.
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
		return dedupe.Result{}, dedupe.NotCommitted(errClosed)
	})
}

// firstUnreadable cannot load the record with the id 0.
type firstUnreadable struct{ store.Store }

func (u firstUnreadable) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if key == keyOf(0) {
		return store.Record{}, store.ErrCorrupt
	}
	return u.Store.Load(ctx, key)
}

func TestOnlyAFewExhaustedJobsAreNotUrgent(t *testing.T) {
	t.Parallel()
	job, sameKey := dedupe.AtLeastOnce(), dedupe.SameKey(24*time.Hour)
	type runs = []dedupe.Recovery
	for name, c := range map[string]struct {
		records, needsOperator int
		runs                   runs
		unreadable             bool
	}{
		"nine jobs":          {records: 9, runs: runs{job}},
		"ten jobs":           {records: 10, needsOperator: 10, runs: runs{job}},
		"a redriven job":     {records: 1, runs: runs{job, job}},
		"SameKey":            {records: 1, needsOperator: 1, runs: runs{sameKey}},
		"AtMostOnce":         {records: 1, needsOperator: 1, runs: runs{dedupe.AtMostOnce()}},
		"SameKey in between": {records: 1, needsOperator: 1, runs: runs{job, sameKey, job}},
		"one is unreadable":  {records: 2, needsOperator: 1, runs: runs{job}, unreadable: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				records := store.Store(memstore.New())
				for id := range c.records {
					for _, recovery := range c.runs {
						exhaust(t, records, recovery, id)
					}
				}
				if c.unreadable {
					records = firstUnreadable{records}
				}
				for _, b := range sharedBacklogs(t, newClient(t, records, job), job) {
					hasAge := !b.ListedSince.IsZero()
					if b.NeedsOperator != c.needsOperator || b.ExhaustedJobs != c.records-c.needsOperator ||
						hasAge != (c.needsOperator > 0) {
						t.Errorf("got %+v, want %d of %d records left to operators", b, c.needsOperator, c.records)
					}
				}
			})
		})
	}
}

// sharedBacklogs returns the backlogs of two reconcilers. One reads the list, and the other adopts its count.
func sharedBacklogs(t *testing.T, client *dedupe.Client, recovery dedupe.Recovery) []reconcile.Backlog {
	t.Helper()
	first, second := newTestReconciler(t, client, recovery, config{}), newTestReconciler(t, client, recovery, config{})
	defer startReconciler(t, first)()
	defer startReconciler(t, second)()
	time.Sleep(5 * time.Minute)
	return []reconcile.Backlog{first.Backlog(), second.Backlog()}
}
