package tabletest

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store/memory"
)

// Key returns the key of operation i.
func Key(i int) dedupe.Key {
	return dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprint("jane-", i)}
}

// Entries returns n entries of one operation, a second apart.
func Entries(key dedupe.Key, n int) []audit.Entry {
	list := make([]audit.Entry, n)
	for i := range list {
		list[i] = audit.Entry{
			ID: fmt.Sprintf("trail-%012d", i), Time: time.Date(2026, 3, 1, 12, 0, i, 0, time.UTC), Event: "claim",
			Tenant: key.Tenant, Operation: key.Operation, KeyHash: key.Hash(), Attempt: i + 1,
		}
	}
	return list
}

// Work runs operations whose trail goes into a table, and closes the trail.
func Work(t *testing.T, table Table, operations int) {
	t.Helper()
	trail, err := audit.New(table, audit.Config{})
	if err != nil {
		t.Fatal(err)
	}
	l, err := dedupe.NewLedger(memory.New(), dedupe.Config{Observe: trail.Observe})
	if err != nil {
		t.Fatal(err)
	}
	for i := range operations {
		_, err := dedupe.Do(t.Context(), l, Key(i), []byte("1"), dedupe.AtLeastOnce(),
			func(context.Context, *dedupe.Operation) (int, error) { return 1, nil })
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := trail.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// WantHistory checks the history of an operation that [Work] ran.
func WantHistory(t *testing.T, table Table, key dedupe.Key) {
	t.Helper()
	got, err := audit.History(t.Context(), table, key)
	if err != nil || len(got) != 2 || got[0].Event != "claim" ||
		got[1].Event != "complete" || got[1].KeyHash != key.Hash() {
		t.Errorf("got %+v, %v, want the claim and the completion", got, err)
	}
}

// WantOrder checks that got holds the first n of [Entries].
func WantOrder(t *testing.T, got []audit.Entry, err error, n int) {
	t.Helper()
	if err != nil || len(got) != n {
		t.Fatalf("got %d entries, %v, want %d", len(got), err, n)
	}
	for i, e := range got {
		if e.Attempt != i+1 {
			t.Fatalf("entry %d is number %d", i+1, e.Attempt)
		}
	}
}

// Append stores entries or fails the test.
func Append(t *testing.T, table Table, entries ...audit.Entry) {
	t.Helper()
	if err := table.Append(t.Context(), entries); err != nil {
		t.Fatal(err)
	}
}

// WantOperators checks whom each entry in the history of operation 1 names, as its operator and its caller.
func WantOperators(t *testing.T, table Table, want ...string) {
	t.Helper()
	entries, err := audit.History(t.Context(), table, Key(1))
	var got []string
	for _, e := range entries {
		got = append(got, e.Operator+e.Caller)
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got the operators %q, %v, want %q", got, err, want)
	}
}
