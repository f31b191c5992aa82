package reconcile

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestDeferredSearchWaitsForEveryOverlappingRun(t *testing.T) {
	t.Parallel()
	q, now := newDelayQueue(), time.Now()
	q.reschedule(dedupe.Key{ID: "waiting"}, recheckPlan{at: now, resendAt: now.Add(time.Hour)})
	q.deferSearches(now)
	q.deferSearches(now)
	for _, want := range []bool{false, true} {
		q.resumeSearches(now)
		_, due, _ := q.peek(now)
		basetest.WantEqual(t, "due", due, want)
	}
}
