package dynamo_test

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// listAllPages fetches every page of a listing. It returns the sorted key IDs, the number of calls, and the number of
// items scanned.
func listAllPages(t *testing.T, page func(page string) (store.Page, error)) (ids []string, calls, read int) {
	t.Helper()
	for next := ""; ; {
		found, err := page(next)
		if err != nil {
			t.Fatal(err)
		}
		calls, read = calls+1, read+found.Scanned
		for _, rec := range found.Records {
			ids = append(ids, rec.Key.ID)
		}
		if next = found.NextCursor; next == "" {
			slices.Sort(ids)
			return ids, calls, read
		}
		if calls > 10_000 {
			t.Fatal("pagination did not terminate")
		}
	}
}

// randomRecords returns n records in various states, with random values in the fields that scans filter on. Some have
// large results.
func randomRecords(rnd *rand.Rand, n int) []store.Record {
	recs := make([]store.Record, n)
	some := func(at time.Time) time.Time {
		if rnd.IntN(3) == 0 {
			return time.Time{}
		}
		return at.Add(time.Duration(rnd.IntN(5)-2) * time.Millisecond)
	}
	for i := range recs {
		rec := samples()[[]string{"claimed", "completed", "large", "retryable", "failed", "full"}[rnd.IntN(6)]]
		rec.Key.ID = fmt.Sprintf("k-%04d", i)
		rec.Lease.LockedUntil, rec.Attention.At = some(noon), some(noon)
		rec.Outbox.Count, rec.Outbox.SentAt = rnd.IntN(3), some(noon)
		rec.Attention.Reasons = store.AttentionReason(rnd.IntN(4))
		if rec.Attention.Reasons != 0 {
			rec.Attention.At = noon.Add(time.Duration(i) * time.Second)
		}
		recs[i] = rec
	}
	return recs
}

func TestListingUnknownOutcomesReadsNoOtherRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, q := newHarness(t), store.Query{Attention: true, Unknown: true}
		var want []string
		for _, rec := range randomRecords(rand.New(rand.NewPCG(1, 1)), 300) {
			h.put(t, store.AbsentAt(noon), rec)
			if q.Matches(rec) {
				want = append(want, rec.Key.ID)
			}
		}
		got, calls, read := listAllPages(t, func(page string) (store.Page, error) {
			q.Cursor = page
			return h.store.List(t.Context(), q)
		})
		if len(want) == 0 || !slices.Equal(got, want) || read != len(want) || calls != 8 {
			t.Errorf("got %d records after scanning %d items in %d calls, want %d records in 8 calls",
				len(got), read, calls, len(want))
		}
	})
}

// The scan's filter expression must agree with Query.Matches to the millisecond, and each matching record must appear
// in exactly one segment.
func TestScanFilterAgreesWithQueryMatches(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		rnd := rand.New(rand.NewPCG(2, 2))
		recs := randomRecords(rnd, 300)
		for _, rec := range recs {
			h.put(t, store.AbsentAt(noon), rec)
		}
		for range 60 {
			q := store.Query{TotalSegments: rnd.IntN(4), Limit: rnd.IntN(50), Unsent: rnd.IntN(2) == 0}
			bound := func() time.Time {
				return []time.Time{
					{}, noon, noon.Add(time.Millisecond), noon.Add(-time.Microsecond), noon.Add(time.Microsecond),
				}[rnd.IntN(5)]
			}
			q.LockedBefore, q.WaitingSince = bound(), bound()
			var want, got []string
			for _, rec := range recs {
				if q.Matches(rec) {
					want = append(want, rec.Key.ID)
				}
			}
			for q.Segment = range max(q.TotalSegments, 1) {
				ids, _, _ := listAllPages(t, func(page string) (store.Page, error) {
					q.Cursor = page
					return h.store.List(t.Context(), q)
				})
				got = append(got, ids...)
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("%+v: found %d %v, want %d %v", q, len(got), got, len(want), want)
			}
		}
	})
}

func TestInvalidCursorsAndSegmentsAreRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		for _, page := range []string{"x", "10", "0.", "0.x.", "0.1", "0.1.!", "!"} {
			_, err := h.store.List(t.Context(), store.Query{Attention: true, Cursor: page})
			if err == nil || !strings.Contains(err.Error(), "Next") {
				t.Errorf("attention list with cursor %q: got %v, want an error that mentions NextCursor", page, err)
			}
		}
		for _, q := range []store.Query{
			{Cursor: "!", Unsent: true},
			{Segment: 1, Unsent: true},
			{Segment: -1, Unsent: true},
			{Segment: 2, TotalSegments: 2, Unsent: true},
		} {
			if _, err := h.store.List(t.Context(), q); err == nil || errors.Is(err, store.ErrMisconfigured) {
				t.Errorf("scan %+v: got %v, want an error", q, err)
			}
		}
		found, err := h.store.List(t.Context(), store.Query{})
		if err != nil || found.NextCursor != "" || h.server.CallCount("") != 0 {
			t.Errorf("empty query: got %+v, %v after %d calls; want an empty page and no calls",
				found, err, h.server.CallCount(""))
		}
	})
}

// List skips unreadable items. If OnUnreadable is set, it reports them, except for those written by another program.
func TestListReportsUnreadableRecords(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.put(t, store.AbsentAt(noon), sample(t, "large"))
	text := func(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }
	number := func(s string) types.AttributeValue { return &types.AttributeValueMemberN{Value: s} }
	const millis = "1767225600000"
	for id, wrote := range map[string]map[string]types.AttributeValue{
		"0:6:refundlate": {
			"co_schema": number("1"), "co_operation": text("refund"), "co_key": text("late"),
			"co_state": text("completed"), "expires_at": number(millis),
		},
		"0:6:refundtorn": {
			"co_schema": number("1"), "co_operation": text("refund"), "co_key": text("torn"), "co_state": text("torn"),
		},
		"0:6:refundbare":    {"co_operation": text("refund"), "co_state": text("completed")},
		"0:6:refundforeign": {"co_state": text("completed")},
		"order-1":           {"status": text("DONE"), "expires_at": number(millis)},
		"order-2":           {"status": text("DONE")},
	} {
		wrote["id"] = text(id)
		_, err := clientOf(h.server).PutItem(t.Context(), &dynamodb.PutItemInput{TableName: &h.table, Item: wrote})
		if err != nil {
			t.Fatal(err)
		}
	}
	got := map[string]string{}
	found, err := h.store.List(t.Context(), store.Query{Full: true, OnUnreadable: func(id string, err error) {
		if item, ok := errors.AsType[*ddbinspect.CorruptItemError](err); ok {
			got[id] = item.Attribute
		}
	}})
	want := map[string]string{
		"0:6:refundlate": "expires_at", "0:6:refundtorn": "co_state",
		"0:6:refundbare": "co_schema",
	}
	if err != nil || len(found.Records) != 1 || !maps.Equal(got, want) {
		t.Errorf("got %d records, error %v and unreadable items %v; want 1 record and unreadable items %v",
			len(found.Records), err, got, want)
	}
	if found, err = h.store.List(t.Context(), store.Query{Full: true}); err != nil || len(found.Records) != 1 {
		t.Errorf("found %d records, %v; want 1", len(found.Records), err)
	}
}
