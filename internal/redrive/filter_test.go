package redrive_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestLimitCapsTheProgressTotalOnlyIfNothingIsFilteredOut(t *testing.T) {
	for want, filter := range map[int64]redrive.Filter{10: selectJobs(), 30: selectJobs("7")} {
		withFixture(t, func(t *testing.T, b fixture) {
			q := newDistantDLQ(30)
			q.receiveTime = time.Second
			redriver := q.redriver()
			redriver.Count = func(context.Context) (int64, error) { return 30, nil }
			totals, counts := map[string]int64{}, map[string]int64{}
			b.Progress = func(label string, total int64) (func(int), func()) {
				totals[label] = total
				return func(n int) { counts[label] += int64(n) }, func() {}
			}
			filter.Limit = 10
			batch, err := b.deadLetters().ReceiveDeadLetters(t.Context(), redriver, filter)
			basetest.Must(t, err)
			basetest.Must(t, batch.Close(t.Context()))
			basetest.WantEqual(t, "total", totals[redrive.ProgressDeadLettersRead], want)
			basetest.WantEqual(t, "count", counts[redrive.ProgressDeadLettersRead], want)
		})
	}
}
