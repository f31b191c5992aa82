package audittest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store/memstore"
)

// A TableUnderTest is an audit table, which stores each operation's history for operators. Every backend must pass this
// suite so that tools can read them all the same way. Dropped returns the markers that show where entries were lost.
type TableUnderTest interface {
	audit.Sink
	audit.Reader
	Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error)
	EachDecision(ctx context.Context, since time.Time, visit func(audit.Entry) error) error
}

// RunConformanceTests runs each test on a new, empty table.
func RunConformanceTests(t *testing.T, create func(*testing.T) TableUnderTest) {
	for name, test := range map[string]func(*testing.T, TableUnderTest){
		"entries are found by key":          testFindByKey,
		"an entry survives a round trip":    testRoundTrip,
		"history is ordered by time":        testOrder,
		"repeated entries are stored once":  testDuplicateAppend,
		"gaps and decisions filter by time": testSinceFilter,
		"decisions are read page by page":   testEachDecision,
		"recent outcomes have no gaps":      func(t *testing.T, table TableUnderTest) { CheckOutcomesQuery(t, table) },
		"an invalid entry is rejected":      testInvalidEntryRejected,
	} {
		t.Run(name, func(t *testing.T) { test(t, create(t)) })
	}
}

func testFindByKey(t *testing.T, table TableUnderTest) {
	RunAuditedOperations(t, table, 3)
	WantHistory(t, table, NthOperationKey(1))
	got, err := audit.History(t.Context(), table,
		dedupe.Key{Tenant: "other", Operation: "refund", ID: NthOperationKey(1).ID})
	WantEntriesInOrder(t, got, err, 0)
	for tenant, want := range map[string]int{"acme": 2, "other": 0} {
		got, err := table.HistoryByHash(t.Context(), tenant, "refund", NthOperationKey(1).Hash())
		if err != nil || len(got) != want {
			t.Errorf("by hash for %s: got %d entries, %v, want %d", tenant, len(got), err, want)
		}
	}
}

func testRoundTrip(t *testing.T, table TableUnderTest) {
	e := SampleEntries(NthOperationKey(1), 1)[0]
	e.Time = e.Time.Add(123456789 * time.Nanosecond)
	e.Duration = time.Minute
	e.Incidents = []string{"lease_expired"}
	e.From = "in_progress"
	e.To = "unknown"
	e.Operator = "kim\x00"
	e.Reason = "späte Zahlung\x00"
	e.Step = "transfer"
	e.Resolution = triage.ResolutionCompleted
	e.ProviderID = "tr_91"
	e.Key = NthOperationKey(1).ID
	e.Labels = map[string]string{"amount": "12 €"}
	e.Failure = "no response\x00"
	e.Steps = []audit.Step{{Name: "transfer", StartedAt: e.Time, State: "started"}}
	MustAppend(t, table, e)
	got, err := audit.History(t.Context(), table, NthOperationKey(1))
	if diff := testdiff.Diff(got, []audit.Entry{e}); err != nil || diff != "" {
		t.Errorf("got error %v; entry diff %s", err, diff)
	}
}

func testOrder(t *testing.T, table TableUnderTest) {
	list := SampleEntries(NthOperationKey(1), 6)
	for i, after := range []time.Duration{0, 1, 5e8, 55e7, 1e9, 1e9} {
		list[i].Time = list[0].Time.Add(after)
	}
	for _, i := range []int{4, 2, 5, 0, 3, 1} {
		MustAppend(t, table, list[i])
	}
	got, err := audit.History(t.Context(), table, NthOperationKey(1))
	WantEntriesInOrder(t, got, err, len(list))
}

func testDuplicateAppend(t *testing.T, table TableUnderTest) {
	list := SampleEntries(NthOperationKey(1), 60)
	MustAppend(t, table, list[:40]...)
	MustAppend(t, table, list...)
	got, err := audit.History(t.Context(), table, NthOperationKey(1))
	WantEntriesInOrder(t, got, err, len(list))
}

func testSinceFilter(t *testing.T, table TableUnderTest) {
	list := SampleEntries(NthOperationKey(1), 5)
	for i := range 2 {
		list[i].Event = audit.EventDropped
		list[i].Dropped = 3
		list[2+i].Operator = "kim"
	}
	MustAppend(t, table, list...)
	for i, read := range []func(context.Context, time.Time) ([]audit.Entry, error){table.Dropped, table.Decisions} {
		both := list[2*i : 2*i+2]
		for since, want := range map[time.Time][]audit.Entry{{}: both, both[1].Time: both[1:]} {
			got, err := read(t.Context(), since)
			if diff := testdiff.Diff(got, want); err != nil || diff != "" {
				t.Errorf("since %v: got error %v; entries diff %s", since, err, diff)
			}
		}
	}
}

// The entries fill more than a page of each table, and share their times in threes, so a page ends within a tie.
func testEachDecision(t *testing.T, table TableUnderTest) {
	list := SampleEntries(NthOperationKey(1), 1003)
	for i := range list {
		list[i].Time = list[i-i%3].Time
		list[i].Operator, list[i].Reason = "kim", strings.Repeat("x", 1000)
	}
	MustAppend(t, table, list...)
	var got []audit.Entry
	err := table.EachDecision(t.Context(), list[0].Time, func(e audit.Entry) error {
		got = append(got, e)
		return nil
	})
	WantEntriesInOrder(t, got, err, len(list))

	visited, errStop := 0, errors.New("stop")
	err = table.EachDecision(t.Context(), list[3].Time, func(e audit.Entry) error {
		visited += e.Attempt
		return errStop
	})
	if !errors.Is(err, errStop) || visited != list[3].Attempt {
		t.Errorf("got entry %d and %v, want only entry 4 and the visitor's error", visited, err)
	}
}

func testInvalidEntryRejected(t *testing.T, table TableUnderTest) {
	list := SampleEntries(NthOperationKey(1), 2)
	list[0].Time = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)
	list[1].ID = strings.Repeat("x", 1<<20)
	for i := range list {
		if err := table.Append(t.Context(), list[i:i+1]); !errors.Is(err, audit.ErrRejected) {
			t.Errorf("entry %d: got %v, want ErrRejected", i, err)
		}
	}
}

// CheckOutcomesQuery fills an empty table, and checks its query for recent outcomes. A table may return fewer entries
// than the limit, but they must be the newest, with none missing in between.
func CheckOutcomesQuery(t *testing.T, table interface {
	audit.Sink
	audit.Reader
},
) {
	t.Helper()
	list, outcomes := SampleEntries(NthOperationKey(1), 240), []audit.Entry{}
	for i := range list {
		e := &list[i]
		e.Time = time.Now().UTC().Truncate(time.Hour).Add(time.Duration(i/3-100) * time.Second) // Timestamps repeat.
		e.From = "retryable"
		e.To = []string{"in_progress", "completed", "retryable", "unknown", "in_progress", "terminated"}[i%6]
		e.Reason = "\x00"
		if e.To == "completed" || e.To == "unknown" || e.To == "terminated" {
			outcomes = append(outcomes, *e)
		}
	}
	if err := table.Append(t.Context(), list); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		since        time.Time
		limit, least int
		more         bool
	}{
		{time.Time{}, 2000, 120, false},
		{list[180].Time, 2000, 30, false},
		{time.Now().Add(time.Hour), 2000, 0, false},
		{time.Time{}, 64, 16, true},
		{time.Time{}, 1, 1, true},
	} {
		got, more, err := table.Outcomes(t.Context(), c.since, c.limit)
		if err != nil || more != c.more || len(got) < c.least || len(got) > c.limit || !more && len(got) != c.least {
			t.Fatalf("%+v: got %d entries, more %v, %v", c, len(got), more, err)
		}
		if diff := testdiff.Diff(got, outcomes[len(outcomes)-len(got):]); len(got) > 0 && diff != "" {
			t.Errorf("%+v: the entries differ %s", c, diff)
		}
	}
}

// NthOperationKey returns the key of operation i.
func NthOperationKey(i int) dedupe.Key {
	return dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprint("jane-", i)}
}

// SampleEntries returns n audit entries for the given key, one second apart.
func SampleEntries(key dedupe.Key, n int) []audit.Entry {
	list := make([]audit.Entry, n)
	for i := range list {
		list[i] = audit.Entry{
			ID: fmt.Sprintf("trail-%012d", i), Time: time.Date(2026, 3, 1, 12, 0, i, 0, time.UTC), Event: "claim",
			Tenant: key.Tenant, Operation: key.Operation, KeyHash: key.Hash(), Attempt: i + 1,
		}
	}
	return list
}

// RunAuditedOperations runs the given number of operations with an audit trail that writes to table, and then closes
// the trail.
func RunAuditedOperations(t *testing.T, table TableUnderTest, operations int) {
	t.Helper()
	trail, err := audit.New(table, audit.Config{})
	if err != nil {
		t.Fatal(err)
	}
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Observe: trail.Observe})
	if err != nil {
		t.Fatal(err)
	}
	for i := range operations {
		_, err := dedupe.Do(t.Context(), client, NthOperationKey(i), []byte("1"), dedupe.AtLeastOnce(),
			func(context.Context, *dedupe.Operation) (int, error) { return 1, nil })
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := trail.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// WantHistory checks the history of an operation that [RunAuditedOperations] ran.
func WantHistory(t *testing.T, table TableUnderTest, key dedupe.Key) {
	t.Helper()
	got, err := audit.History(t.Context(), table, key)
	if err != nil || len(got) != 2 || got[0].Event != "claim" ||
		got[1].Event != "complete" || got[1].KeyHash != key.Hash() {
		t.Errorf("got %+v, %v, want the claim and the completion", got, err)
	}
}

// WantEntriesInOrder checks that got holds the first n entries from [SampleEntries], in order.
func WantEntriesInOrder(t *testing.T, got []audit.Entry, err error, n int) {
	t.Helper()
	if err != nil || len(got) != n {
		t.Fatalf("got %d entries, %v, want %d", len(got), err, n)
	}
	for i, e := range got {
		if e.Attempt != i+1 {
			t.Fatalf("entries are out of order: position %d holds entry %d", i+1, e.Attempt)
		}
	}
}

// MustAppend stores entries or fails the test.
func MustAppend(t *testing.T, table TableUnderTest, entries ...audit.Entry) {
	t.Helper()
	if err := table.Append(t.Context(), entries); err != nil {
		t.Fatal(err)
	}
}

// WantEntryOperators checks who is named in each history entry of operation 1. Each element of want is an entry's
// Operator and Caller, concatenated.
func WantEntryOperators(t *testing.T, table TableUnderTest, want ...string) {
	t.Helper()
	entries, err := audit.History(t.Context(), table, NthOperationKey(1))
	var got []string
	for _, e := range entries {
		got = append(got, e.Operator+e.Caller)
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got operators %q, %v, want %q", got, err, want)
	}
}
