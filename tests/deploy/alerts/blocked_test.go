//go:build long

package alerts_test

import (
	"fmt"
	"testing"
	"time"
)

// outageInGroups returns a scenario in which each of five groups gets some messages during an outage, and no more.
func outageInGroups(messages, limit int, outage time.Duration) scenario {
	return scenario{
		prepare: func(w *harness) {
			w.useGroups()
			w.setReceiveLimit(limit)
			if w.platform == onKafka { // One worker has no partition, but its reconciler may hold the outcomes.
				w.start()
			}
		},
		begin: func(w *harness) {
			w.breakAPIFor(outage)
			for i := range 5 * messages {
				w.sendToGroup(fmt.Sprint("g", i%5), "")
			}
		},
	}
}

func TestOutagePagesIfMessagesWaitBehindItsPayments(t *testing.T) {
	t.Parallel()
	onEachPlatform(t, []int{100, 3}, func(t *testing.T, on platform, limit int) {
		t.Helper()
		rec := record(t, on, outageInGroups(2, limit, time.Hour), row{}, 12)
		wantFirstPage(t, on, rec, failingAlarm, longBurstLabels, 5)
	})
}

func TestShortOutageAtTheEndOfAnOrderedBatchIsNotALongBurst(t *testing.T) {
	t.Parallel()
	onEachPlatform(t, []int{100, 3}, func(t *testing.T, on platform, limit int) {
		t.Helper()
		rec := record(t, on, outageInGroups(1, limit, 20*time.Second), row{}, 80)
		// The alarms on the queue's age and progress cannot tell a planned wait from a stall, so they may fire.
		if fired := rec.alarms[failingAlarm]; fired != nil {
			t.Errorf("got %s at minutes %v, want none", failingAlarm, fired)
		}
		if on != onLambda && *promtool != "" {
			evaluate(t, rec, object{
				"expr":      fmt.Sprintf(`count_over_time(ALERTS{%s}[%dm])`, longBurstLabels, rec.minutes),
				"eval_time": fmt.Sprint(rec.minutes, "m"),
			})
		}
	})
}

func TestFIFOGroupThatIsBlockedWithoutADeadLetterQueuePages(t *testing.T) {
	t.Parallel()
	rec := record(t, onSQS, scenario{
		prepare: func(w *harness) {
			q := newQueueWithSuffix(w.t, ".fifo")
			q.setRedrivePolicy("")
			w.broker = q
			w.runJobs()
		},
		begin: func(w *harness) { w.broker.send("ann", `{"tenant":"acme"}`) },
	}, row{}, 60)
	wantAlarm(t, rec, failingAlarm, 15)
	if *promtool != "" {
		evaluate(t, rec, noPageUntil(warmUp), pages("ClaimonceOperationsFailing", warmUp+3, rec.minutes))
	}
}
