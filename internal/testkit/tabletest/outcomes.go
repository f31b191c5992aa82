package tabletest

import (
	"reflect"
	"testing"
	"time"

	"github.com/claimonce/claimonce/ops/audit"
)

// WantOutcomes fills an empty table, and checks its query by time.
func WantOutcomes(t *testing.T, table interface {
	audit.Sink
	audit.Reader
},
) {
	t.Helper()
	list, outcomes := Entries(Key(1), 240), []audit.Entry{}
	for i := range list {
		e := &list[i]
		e.Time = time.Now().UTC().Truncate(time.Hour).Add(time.Duration(i/3-100) * time.Second) // Some times are equal.
		e.From, e.To = "retryable", []string{"in_progress", "completed", "retryable", "unknown"}[i%4]
		if e.Reason = "\x00"; i%2 == 1 {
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
		if want := outcomes[len(outcomes)-len(got):]; len(got) > 0 && !reflect.DeepEqual(got, want) {
			t.Errorf("%+v: got %+v\nwant %+v", c, got, want)
		}
	}
}
