//go:build integration

package postgres_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/store"
)

func TestBrowseFiltersAndPages(t *testing.T) {
	t.Parallel()
	b, now := newBank(t), time.Now()
	for id, rec := range map[string]store.Record{
		"a":       {State: store.StateCompleted, ClaimedAt: now.Add(-time.Hour)},
		"b":       {State: store.StateUnknown, ClaimedAt: now.Add(-time.Hour)},
		"c":       {State: store.StateUnknown, ClaimedAt: now},
		"newer":   {State: store.StateUnknown, Schema: store.SchemaVersion + 1},
		"damaged": {},
	} {
		rec.Key = store.Key{Operation: "book", ID: id}
		b.put(t, rec)
	}
	unknown := []store.State{store.StateUnknown}
	for want, q := range map[string]store.Query{
		"!!abc": {Limit: 2}, "!!bc": {States: unknown}, "!!ab": {ClaimedBefore: now},
		"!!b": {States: unknown, ClaimedBefore: now, Limit: 1},
	} {
		var got []string
		q.Unreadable = func(string, error) { got = append(got, "!") } // the damaged one and the newer one
		for more := true; more; more = q.Page != "" {
			q.Whole = true
			page, err := b.store.List(t.Context(), q)
			wantErr(t, err, nil)
			for _, rec := range page.Records {
				got = append(got, rec.Key.ID)
			}
			q.Page = page.Next
		}
		if slices.Sort(got); strings.Join(got, "") != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
	_, err := b.store.Size(t.Context())
	wantErr(t, err, nil)
}

func TestPurgeSparesAKeyThatIsClaimedMeanwhile(t *testing.T) {
	t.Parallel()
	b, now := newBank(t), time.Now()
	for id, days := range map[string]int{key.ID: -1, "expired": -1, "alive": 1} {
		k := store.Key{Tenant: key.Tenant, Operation: key.Operation, ID: id}
		b.put(t, store.Record{Key: k, State: store.StateCompleted, ExpiresAt: now.AddDate(0, 0, days)})
	}
	claimAgain := func(context.Context) error {
		_, err := b.do(t, key, bookWithPgx(b, succeed))
		return err
	}
	for i, want := range []store.Purged{{Read: 3, Deleted: 2}, {Read: 3, Deleted: 1}, {Read: 2}} {
		got, err := b.store.Purge(t.Context(), store.Purge{ExpiredBy: now, DryRun: i == 0, Wait: claimAgain})
		if got != want || err != nil {
			t.Errorf("purge %d: got %+v and error %v, want %+v", i, got, err, want)
		}
	}
}
