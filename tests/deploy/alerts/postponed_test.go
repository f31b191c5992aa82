//go:build long

package alerts_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// reminders returns a scenario in which five jobs on a quiet queue postpone themselves once, for 45 minutes.
func reminders() scenario {
	return scenario{
		prepare: func(w *harness) {
			w.traffic, w.recovery = 0, dedupe.AtLeastOnce()
			dueAt := time.Now().Add((warmUp + 45) * time.Minute)
			w.handler = consumer.Job(func(_ context.Context, r refund) error {
				if r.Fault == postponed && time.Now().Before(dueAt) {
					return dedupe.RetryAfter(errBroken, time.Until(dueAt))
				}
				return nil
			})
		},
		begin: func(w *harness) { w.send(5, "acme", postponed) },
	}
}

// "Adjust the alerts" in docs/telemetry.md names these alerts.
func TestPostponedJobsPageAsTheGuidePredicts(t *testing.T) {
	t.Parallel()
	for on, platform := range platforms {
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			rec := record(t, on, reminders(), row{}, 40)
			if on == onKafka {
				needPromtool(t)
				evaluate(t, rec, noPageUntil(warmUp+15), pages("ClaimonceMessagesWaiting", warmUp+25, rec.minutes))
				return
			}
			wantAlarm(t, rec, "oldest-message", 25)
			wantAlarm(t, rec, "no-progress", 25)
			if len(rec.alarms) != 2 {
				t.Errorf("got alarms at minutes %v, want no others", rec.alarms)
			}
		})
	}
}
