package tabletest

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/ops/audit"
)

// A Table is the table under test.
type Table interface {
	audit.Sink
	audit.Reader
	Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error)
}

// Run runs each test on a new, empty table.
func Run(t *testing.T, create func(*testing.T) Table) {
	for name, test := range map[string]func(*testing.T, Table){
		"a trail's entries are found by key": foundByKey,
		"an entry comes back whole":          whole,
		"history is in order of time":        inOrder,
		"repeated entries are stored once":   repeated,
		"gaps and decisions since a time":    sinceATime,
		"the newest outcomes have no holes":  func(t *testing.T, table Table) { WantOutcomes(t, table) },
		"an impossible entry is refused":     refused,
	} {
		t.Run(name, func(t *testing.T) { test(t, create(t)) })
	}
}

func foundByKey(t *testing.T, table Table) {
	Work(t, table, 3)
	WantHistory(t, table, Key(1))
	got, err := audit.History(t.Context(), table, dedupe.Key{Tenant: "other", Operation: "refund", ID: Key(1).ID})
	WantOrder(t, got, err, 0)
	for tenant, want := range map[string]int{"acme": 2, "other": 0} {
		got, err := table.HistoryByHash(t.Context(), tenant, "refund", Key(1).Hash())
		if err != nil || len(got) != want {
			t.Errorf("by hash for %s: got %d entries, %v, want %d", tenant, len(got), err, want)
		}
	}
}

func whole(t *testing.T, table Table) {
	e := Entries(Key(1), 1)[0]
	e.Time, e.Duration = e.Time.Add(123456789), time.Minute
	e.Notes, e.From, e.To = []string{"abandoned"}, "in_progress", "unknown"
	e.Operator, e.Reason = "kim\x00", "späte Zahlung\x00"
	e.Step, e.Answer, e.ProviderID = "transfer", decision.AnswerFinished, "tr_91"
	e.Key, e.Labels, e.Failure = Key(1).ID, map[string]string{"amount": "12 €"}, "no answer\x00"
	e.Steps = []audit.Step{{Name: "transfer", Began: e.Time, State: "open"}}
	Append(t, table, e)
	if got, err := audit.History(t.Context(), table, Key(1)); err != nil || !reflect.DeepEqual(got, []audit.Entry{e}) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, e)
	}
}

func inOrder(t *testing.T, table Table) {
	list := Entries(Key(1), 6)
	for i, after := range []time.Duration{0, 1, 5e8, 55e7, 1e9, 1e9} {
		list[i].Time = list[0].Time.Add(after)
	}
	for _, i := range []int{4, 2, 5, 0, 3, 1} {
		Append(t, table, list[i])
	}
	got, err := audit.History(t.Context(), table, Key(1))
	WantOrder(t, got, err, len(list))
}

func repeated(t *testing.T, table Table) {
	list := Entries(Key(1), 60)
	Append(t, table, list[:40]...)
	Append(t, table, list...)
	got, err := audit.History(t.Context(), table, Key(1))
	WantOrder(t, got, err, len(list))
}

func sinceATime(t *testing.T, table Table) {
	list := Entries(Key(1), 5)
	for i := range 2 {
		list[i].Event, list[i].Dropped, list[2+i].Operator = audit.EventDropped, 3, "kim"
	}
	Append(t, table, list...)
	for i, read := range []func(context.Context, time.Time) ([]audit.Entry, error){table.Dropped, table.Decisions} {
		both := list[2*i : 2*i+2]
		for since, want := range map[time.Time][]audit.Entry{{}: both, both[1].Time: both[1:]} {
			if got, err := read(t.Context(), since); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("since %v: got %+v, %v\nwant %+v", since, got, err, want)
			}
		}
	}
}

func refused(t *testing.T, table Table) {
	list := Entries(Key(1), 2)
	list[0].Time, list[1].ID = time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC), strings.Repeat("x", 1<<20)
	for i := range list {
		if err := table.Append(t.Context(), list[i:i+1]); !errors.Is(err, audit.ErrRefused) {
			t.Errorf("entry %d: got %v, want ErrRefused", i, err)
		}
	}
}
