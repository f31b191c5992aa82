package retrypolicy_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
)

type situation = retrypolicy.Situation

func TestOutageKeepsMessageInWorkerExceptInBatch(t *testing.T) {
	t.Parallel()
	const kept, queued = retrypolicy.Kept, retrypolicy.InQueue
	batch := func(used, limit int) situation { return situation{Receives: of(used, limit), InBatch: true} }
	longVisibility := batch(1, 5)
	longVisibility.Visibility = 10 * minute
	for name, c := range map[string]struct {
		situation   situation
		retryAfter  time.Duration
		want        retrypolicy.Location
		least, most time.Duration
	}{
		"worker":                 {situation{Receives: of(1, 100)}, 0, kept, second / 2, second},
		"worker, last receive":   {situation{Receives: of(5, 5)}, 0, kept, second / 2, second},
		"worker, Retry-After":    {situation{Receives: of(1, 100)}, hour, kept, hour, hour},
		"batch":                  {batch(1, 100), 0, queued, 15 * second, 17 * second},
		"batch, Retry-After":     {batch(1, 100), hour, queued, hour, hour},
		"batch, unknown limit":   {batch(4, 0), 0, queued, hour, hour},
		"batch, long visibility": {longVisibility, 0, queued, 10 * minute, 10 * minute},
		"batch, last receive":    {batch(5, 5), 0, retrypolicy.InDeadLetterQueue, 0, 0},
	} {
		wait := retrypolicy.OutageWait(c.situation.Receives, c.retryAfter, 0, false)
		got := retrypolicy.Place(wait, c.situation, noJitter)
		if got.Location != c.want || got.Delay < c.least || got.Delay > c.most {
			t.Errorf("%s: got %+v, want location %d for %v to %v", name, got, c.want, c.least, c.most)
		}
	}
}

func TestRequeueDelayDependsOnCauseAndReceives(t *testing.T) {
	t.Parallel()
	const stop, overflow, inOutage = retrypolicy.StopOrPause, retrypolicy.Overflow, retrypolicy.OverflowInOutage
	shared := func(used, limit int) situation {
		return situation{Receives: of(used, limit), Visibility: 10 * minute, SharedQueue: true}
	}
	for name, c := range map[string]struct {
		cause     retrypolicy.Cause
		situation situation
		want      time.Duration // before up to 10% of jitter
		keepOrder bool
	}{
		"stop":                    {stop, shared(1, 100), 0, true},
		"stop, few receives left": {stop, shared(3, 5), 200 * second, true},
		"stop, last receive":      {stop, shared(5, 5), 0, true},
		"stop, Retry-After":       {stop, situation{RetryAfter: hour}, hour, true},
		"stop, old Retry-After":   {stop, situation{RetryAfter: -hour}, 0, true},
		"stop in a batch":         {stop, situation{Receives: of(3, 5), InBatch: true}, 0, false},
		"busy route":              {overflow, shared(1, 5), 15 * second, true},
		"busy route, no limit":    {overflow, shared(10, 0), 150 * second, true},
		"outage":                  {inOutage, shared(10, 100), 150 * second, true},
		"outage, near the limit":  {inOutage, shared(1, 5), 10 * minute, true},
		"outage on Kafka":         {inOutage, situation{Receives: of(10, 0)}, 15 * second, true},
		"outage, Retry-After":     {inOutage, situation{RetryAfter: hour}, hour, true},
		"retention":               {retrypolicy.RetentionEnding, shared(3, 5), 0, true},
	} {
		got, keepOrder := retrypolicy.Requeue(c.cause, c.situation, noJitter)
		if got < c.want || got > c.want+c.want/10 || keepOrder != c.keepOrder {
			t.Errorf("%s: got %v and %t, want %v and %t", name, got, keepOrder, c.want, c.keepOrder)
		}
	}
}
