package dynamo_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// expiry is the expiry time of the records in these tests, truncated to seconds to match the stored value.
var expiry = noon.Truncate(time.Second)

// A query with Full set returns the matching records with all of their fields.
func TestFullQueryReturnsCompleteRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		recs := randomRecords(rand.New(rand.NewPCG(3, 3)), 200)
		for _, rec := range recs {
			h.put(t, store.AbsentAt(noon), rec)
		}
		for _, q := range []store.Query{
			{},
			{Limit: 7},
			{States: []store.State{store.StateRetryable}},
			{States: []store.State{store.StateCompleted, store.StateFailed}, Limit: 50},
			{ClaimedBefore: noon},
			{ClaimedBefore: noon.Add(-365 * 24 * time.Hour)},
		} {
			var want []string
			for _, rec := range recs {
				if (len(q.States) == 0 || slices.Contains(q.States, rec.State)) &&
					(q.ClaimedBefore.IsZero() ||
						!rec.Lease.ClaimedAt.IsZero() && rec.Lease.ClaimedAt.Before(q.ClaimedBefore)) {
					want = append(want, rec.Key.ID)
				}
			}
			got, _, _ := listAllPages(t, func(page string) (store.Page, error) {
				q.Cursor = page
				q.Full = true
				found, err := h.store.List(t.Context(), q)
				for _, rec := range found.Records {
					i := slices.IndexFunc(recs, func(x store.Record) bool { return x.Key == rec.Key })
					if recs[i].Reason != rec.Reason || recs[i].Lease.Fence != rec.Lease.Fence {
						t.Errorf("got %+v, want the full record %+v", rec, recs[i])
					}
				}
				return found, err
			})
			if !slices.Equal(got, want) {
				t.Errorf("%+v: found %d, want %d", q, len(got), len(want))
			}
		}
		if _, err := h.store.List(t.Context(), store.Query{Full: true, Cursor: "!"}); err == nil {
			t.Error("List accepted an invalid cursor")
		}
	})
}

// purge calls Purge on every page, using limit as the page size, and returns the total number of records deleted.
func (h harness) purge(t *testing.T, by time.Time, limit int) (deleted int) {
	t.Helper()
	for page := ""; ; {
		done, err := h.store.Purge(t.Context(), store.PurgeRequest{Cursor: page, Limit: limit, ExpiredBy: by})
		if err != nil {
			t.Fatal(err)
		}
		deleted += done.Deleted
		if page = done.NextCursor; page == "" {
			return deleted
		}
	}
}

func TestPurgeDeletesOnlyExpiredRecords(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		var old int
		for i, rec := range randomRecords(rand.New(rand.NewPCG(4, 4)), 100) {
			rec.ExpiresAt = []time.Time{{}, expiry, expiry.Add(time.Second)}[i%3]
			h.put(t, store.AbsentAt(expiry.Add(-time.Hour)), rec)
			if i%3 == 1 {
				old++
			}
		}
		looked, err := h.store.Purge(t.Context(), store.PurgeRequest{ExpiredBy: expiry, DryRun: true})
		if err != nil || looked.Deleted != old {
			t.Errorf("dry run: got %+v, %v, want %d", looked, err, old)
		}
		items := len(h.server.Items(h.table))
		if got := h.purge(t, expiry.Add(-time.Second), 7); got != 0 {
			t.Errorf("deleted %d records before they expired", got)
		}
		if got := h.purge(t, expiry, 7); got != old || len(h.server.Items(h.table)) != items-got {
			t.Errorf("deleted %d items, want %d", got, old)
		}
		left, _, _ := listAllPages(t, func(page string) (store.Page, error) {
			return h.store.List(t.Context(), store.Query{Full: true, Cursor: page})
		})
		if len(left) != 100-old {
			t.Errorf("%d records are left, want %d", len(left), 100-old)
		}
	})
}

// The delete is conditional because the key can be claimed again between the scan and the delete.
func TestPurgeKeepsConcurrentlyClaimedRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		rec := samples()["completed"]
		rec.ExpiresAt = expiry
		h.put(t, store.AbsentAt(expiry), rec)
		next := samples()["claimed"]
		next.Key, next.ExpiresAt = rec.Key, time.Time{}
		done, err := h.store.Purge(t.Context(), store.PurgeRequest{
			ExpiredBy: expiry,
			Wait: func(context.Context) error {
				h.put(t, store.AbsentAt(expiry), next)
				return nil
			},
		})
		if err != nil || done.Deleted != 0 {
			t.Errorf("got %+v, %v, want nothing deleted", done, err)
		}
		if got, err := h.store.Load(t.Context(), rec.Key); err != nil || got.Revision != next.Revision {
			t.Errorf("got %+v, %v, want the new record", got, err)
		}
	})
}

// If Purge fails partway through a page, it returns the error, and a later call deletes the remaining records.
func TestPurgeCanBeRetriedAfterFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		rec := samples()["completed"]
		rec.ExpiresAt = expiry
		h.put(t, store.AbsentAt(expiry), rec)
		remove := h.server.Inject(awstest.FailBefore("DeleteItem", 400, "AccessDeniedException"))
		if done, err := h.store.Purge(t.Context(), store.PurgeRequest{ExpiredBy: expiry}); err == nil ||
			done.Deleted != 0 {
			t.Errorf("got %+v, %v, want an error", done, err)
		}
		remove()
		stop := errors.New("stop")
		_, err := h.store.Purge(t.Context(), store.PurgeRequest{
			ExpiredBy: expiry, Wait: func(context.Context) error { return stop },
		})
		if !errors.Is(err, stop) {
			t.Errorf("got %v, want the error returned by Wait", err)
		}
		if got := h.purge(t, expiry, 0); got != 1 {
			t.Errorf("the retry deleted %d records, want 1", got)
		}
		if _, err := h.store.Purge(t.Context(), store.PurgeRequest{}); err == nil {
			t.Error("Purge succeeded without ExpiredBy, want an error")
		}
	})
}

// Remove deletes an archived record, including its result, only if it has expired and is unchanged since it was copied.
func TestRemoveDeletesOnlyUnchangedExpiredRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		rec := samples()["large"]
		rec.ExpiresAt = expiry
		h.put(t, store.AbsentAt(expiry), rec)
		copied := h.load(t, rec.Key)
		other := copied.Clone()
		other.Revision = "another"
		for _, c := range []struct {
			rec  store.Record
			by   time.Time
			want bool
		}{
			{copied, expiry.Add(-time.Second), false},
			{other, expiry, false},
			{copied, expiry, true},
			{copied, expiry, false},
		} {
			if done, err := h.store.Remove(t.Context(), c.rec, c.by); err != nil || done != c.want {
				t.Errorf("revision %s, expired by %s: got %v, %v, want %v", c.rec.Revision, c.by, done, err, c.want)
			}
		}
		if left := h.server.Items(h.table); len(left) != 0 {
			t.Errorf("got remaining items %v, want none", left)
		}
	})
}

// Strip removes an archived result only if the record never expires and is unchanged since it was copied.
func TestStripRemovesResultButKeepsRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		expires, rec := samples()["large"], samples()["large"]
		rec.ExpiresAt, rec.Downstream.VoidGeneration, rec.Outbox.SentAt = time.Time{}, 2, noon
		h.put(t, store.AbsentAt(expiry), rec)
		copied := h.load(t, rec.Key)
		other := copied.Clone()
		other.Revision = "another"
		for _, c := range []struct {
			rec  store.Record
			want bool
		}{{expires, false}, {other, false}, {copied, true}, {copied, false}} {
			if done, err := h.store.Strip(t.Context(), c.rec); err != nil || done != c.want {
				t.Errorf("revision %s, expires %v: got %v, %v, want %v",
					c.rec.Revision, c.rec.ExpiresAt, done, err, c.want)
			}
		}
		left := h.load(t, rec.Key)
		n := len(h.server.Items(h.table))
		if n != 1 || left.Downstream.VoidGeneration != 2 || left.State != store.StateCompleted ||
			left.Result.Omitted != store.OmittedArchived {
			t.Errorf("got %d items and record %+v, want only the record, with its result removed", n, left)
		}
	})
}
