package retrypolicy_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
)

func TestRetentionCapsLongDelay(t *testing.T) {
	t.Parallel()
	const minute, hour, healthy = time.Minute, time.Hour, -1
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		period, visibility, age, failedAtAge time.Duration

		want   time.Duration
		ending bool
	}{
		"no retention":                     {0, minute, 99 * hour, 0, 12 * hour, false},
		"a long retention":                 {96 * hour, minute, hour, 0, 12 * hour, false},
		"capped at the halfway point":      {20 * hour, minute, hour, 0, 9 * hour, false},
		"at least one visibility timeout":  {20 * hour, 3 * hour, 9 * hour, 0, 3 * hour, false},
		"the second half":                  {20 * hour, minute, 11 * hour, 0, minute, false},
		"time for a final attempt":         {20 * hour, 3 * hour, 17 * hour, 0, hour, false},
		"failing in the last tenth":        {20 * hour, minute, 18 * hour, 0, minute, true},
		"healthy in the last tenth":        {20 * hour, 3 * hour, 18 * hour, healthy, 90 * minute, false},
		"healthy in the last 30 minutes":   {20 * hour, minute, 19*hour + 30*minute, healthy, minute, true},
		"healthy, short retention period":  {20 * minute, hour, 18 * minute, healthy, minute, false},
		"log, capped at the halfway point": {6 * hour, 0, hour, 0, 2 * hour, false},
		"log, at the halfway point":        {6 * hour, 0, 3 * hour, 0, 15 * minute, true},
		"log, backdated record":            {6 * hour, 0, 99 * hour, 99 * hour, 15 * minute, false},
		"log, old record gets 15 minutes":  {10 * hour, 0, 8 * hour, 8 * hour, 15 * minute, false},
		"log, cut short at the last tenth": {10 * hour, 0, 535 * minute, 535 * minute, 5 * minute, false},
		"log, failing in the last tenth":   {10 * hour, 0, 9 * hour, 9 * hour, 36 * second, false},
		"log, after its share":             {10 * hour, 0, 9*hour + minute, 9 * hour, 15 * minute, true},
		"log, six and a half days old":     {168 * hour, 0, 156 * hour, 156 * hour, 259200 * time.Millisecond, false},
		"log, in the last twentieth":       {10 * hour, 0, 570 * minute, 570 * minute, 15 * minute, true},
		"log, record has not failed":       {6 * hour, 0, 99 * hour, healthy, 12 * hour, false},
	} {
		r := retrypolicy.Retention{Start: start, Period: c.period, Visibility: c.visibility}
		if c.failedAtAge != healthy {
			r.FailingSince = start.Add(c.failedAtAge)
		}
		now := start.Add(c.age)
		if got, ending := r.Limit(12*hour, now), r.IsPastDeadline(now); got != c.want || ending != c.ending {
			t.Errorf("%s: got %v and ending %t, want %v and %t", name, got, ending, c.want, c.ending)
		}
	}
}

func TestClosingSourceDoesNotDelayMessagePastItsDeadline(t *testing.T) {
	t.Parallel()
	r := retrypolicy.Retention{Start: time.Now(), Period: 20 * hour, Visibility: minute}
	for age, want := range map[time.Duration]time.Duration{hour: 5 * minute, 11 * hour: minute, 1170 * minute: 0} {
		if got := r.LimitAtClose(5*minute, r.Start.Add(age)); got != want {
			t.Errorf("at the age of %v: got %v, want %v", age, got, want)
		}
	}
}

func TestRunOfFailingRecordsLeavesTimeForTheRecordsBehindIt(t *testing.T) {
	t.Parallel()
	r := retrypolicy.Retention{Start: time.Now(), Period: 168 * hour}
	now := r.Start.Add(144 * hour)
	for range 5000 {
		r.FailingSince = now.Add(second)
		now, _ = r.Deadline()
	}
	if left := r.Start.Add(r.Period).Sub(now); left < 7*hour {
		t.Errorf("got %v until the next record expires, want at least 7 hours", left)
	}
}

func TestDelayUntilMovedIsZeroNearEndOfRetention(t *testing.T) {
	t.Parallel()
	now := time.Now()
	r := retrypolicy.Retention{Start: now, Period: time.Minute, Visibility: time.Minute}
	for limit, want := range map[int]time.Duration{5: time.Second, 100: 0} {
		if got := r.DelayUntilMoved(retrypolicy.ReceiveBudget{Used: 1, Limit: limit}, now); got != want {
			t.Errorf("limit %d: got %v, want %v", limit, got, want)
		}
	}
}
