//go:build long

package alerts_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// ofEveryFive returns a scenario with one message per minute, in which the last n of every five have the given fault.
func ofEveryFive(n int, fault string) scenario {
	return scenario{
		prepare: func(w *harness) { w.traffic = 1 },
		each: func(w *harness) {
			w.fault = ""
			if (w.minute-warmUp)%5 >= 5-n {
				w.fault = fault
			}
		},
	}
}

func TestPartialFailurePages(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	for failing, minutes := range map[int]int{4: 15, 1: 30} {
		t.Run(fmt.Sprint(failing, " in 5"), func(t *testing.T) {
			t.Parallel()
			rec := record(t, onSQS, ofEveryFive(failing, fails), row{}, minutes+keepFiringFor)
			evaluate(t, rec, noPageUntil(warmUp), pages("ClaimonceOperationsFailing", warmUp+minutes, rec.minutes))
		})
	}
}

func TestHarmlessRetriesDoNotPage(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	poison := func(w *harness) { w.send(4, "acme", fails) }
	for name, p := range map[string]scenario{
		"four bad messages on a quiet queue": {prepare: func(w *harness) { w.traffic = 1 }, begin: poison},
		"every message needs four attempts":  ofEveryFive(5, flaky),
		"postponed work and bad messages":    {begin: poison, each: func(w *harness) { w.send(4, "acme", postponed) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rec := record(t, onSQS, p, row{}, 35)
			if fired := rec.alarms[failingAlarm]; fired != nil {
				t.Errorf("got %s at minutes %v, want no alarm", failingAlarm, fired)
			}
			evaluate(t, rec, noPageUntil(rec.minutes))
		})
	}
}

// The bank accepts one request every two seconds, so the spike takes about a quarter of an hour to drain.
func TestSpikeAgainstARateLimitDoesNotCountAsFailing(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	var lastAccepted atomic.Int64
	pay := func(context.Context, string, refund) (string, error) {
		if interval := time.Now().Unix() / 2; lastAccepted.Swap(interval) == interval {
			return "", dedupe.Unavailable(errBroken)
		}
		return "re_1", nil
	}
	rec := record(t, onSQS, scenario{
		prepare: func(w *harness) { w.handler = consumer.Call(pay) },
		begin:   func(w *harness) { w.send(400, "acme", "") },
	}, row{}, 25)
	if fired := rec.alarms[failingAlarm]; fired != nil {
		t.Errorf("got %s at minutes %v, want no alarm", failingAlarm, fired)
	}
	evaluate(t, rec, noPageUntil(rec.minutes))
}

func TestDeadLettersMovedBySQSAreCountedOnce(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	for reason, p := range map[string]scenario{
		"body_malformed":     {begin: func(w *harness) { w.sendMalformed(1) }},
		"operation_failed":   {begin: sendOnly(declined)},
		"permanent":          {prepare: (*harness).runJobs, begin: sendOnly(declined)},
		"attempts_exhausted": {prepare: func(w *harness) { w.attempts = 2 }, begin: sendOnly(timesOut)},
	} {
		t.Run(reason, func(t *testing.T) {
			t.Parallel()
			rec := record(t, onSQS, scenario{prepare: p.prepare, begin: func(w *harness) {
				w.denyDeadLetters()
				p.begin(w)
			}}, row{}, 4)
			evaluate(t, rec, noPageUntil(rec.minutes), countsOneDeadLetter(reason, rec.minutes))
		})
	}
}

// denyDeadLetters takes away the permission to send to the dead-letter queue, so that SQS has to move the messages.
func (h *harness) denyDeadLetters() {
	deny := awstest.FailBefore("SendMessage", 403, "AccessDenied")
	deny.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), "-dlq") }
	q, _ := h.broker.(*sqsQueue)
	q.metrics.Server.Inject(deny)
}

// countsOneDeadLetter returns an assertion that the only open ticket at the given minute is for one dead letter.
func countsOneDeadLetter(reason string, minute int) object {
	return object{
		"expr": `sum by (claimonce_reason) (claimonce_dead_letters_total)
			and on (claimonce_reason) ALERTS{alertname="ClaimonceDeadLetters"}`,
		"eval_time":   fmt.Sprint(minute, "m"),
		"exp_samples": []object{{"labels": fmt.Sprintf("{claimonce_reason=%q}", reason), "value": 1}},
	}
}

func TestStagingDoesNotHideTheLossOfProduction(t *testing.T) {
	t.Parallel()
	needPromtool(t)
	for _, label := range []string{"cluster", "namespace"} {
		t.Run(label, func(t *testing.T) {
			t.Parallel()
			rec := record(t, onSQS, scenario{
				prepare: func(w *harness) { w.start().labels = []string{label + `="staging"`} },
				begin:   func(w *harness) { w.processes[1].stop() },
			}, row{}, 15)
			evaluate(t, rec, noPageUntil(warmUp), pages("ClaimonceNoWorker", warmUp+12, rec.minutes))
		})
	}
}
