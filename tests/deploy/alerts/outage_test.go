//go:build long

package alerts_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// This file tests the pages for payments that wait out the default MaxSearchLag.

const (
	failingAlert   = "ClaimonceOperationsFailing"
	attentionAlert = "ClaimonceNeedsAttention"
)

func (h *harness) useLookup() { h.recovery = reconcile.Lookup(2*time.Minute, h.findPaid) }

// useGroups stops the regular traffic, and makes an SQS queue FIFO. Kafka's keys are ordered anyway.
func (h *harness) useGroups() {
	h.useLookup()
	h.traffic = 0
	if h.platform != onKafka {
		h.broker = newQueueWithSuffix(h.t, ".fifo")
	}
}

func (h *harness) setReceiveLimit(limit int) {
	if q, ok := h.broker.(*sqsQueue); ok {
		q.setReceiveLimit(limit)
	}
}

func (h *harness) sendToGroup(group, fault string) {
	h.broker.send(group, fmt.Sprintf(`{"id":"r%d","tenant":"acme","fault":%q}`, h.sent, fault))
	h.sent++
}

func (h *harness) breakAPIFor(d time.Duration) {
	h.apiDown.Store(true)
	time.AfterFunc(d, func() { h.apiDown.Store(false) })
}

// onEachPlatform runs test in parallel on each platform, and on SQS with each receive limit.
func onEachPlatform(t *testing.T, limits []int, test func(t *testing.T, on platform, limit int)) {
	t.Helper()
	for on, name := range platforms {
		for i, limit := range limits {
			if on == onKafka && i > 0 {
				continue
			}
			t.Run(fmt.Sprint(name, "/", limit), func(t *testing.T) {
				t.Parallel()
				test(t, on, limit)
			})
		}
	}
}

func wantNoPage(t *testing.T, on platform, rec recording) {
	t.Helper()
	if len(rec.alarms) > 0 {
		t.Errorf("got alarms at minutes %v, want none", rec.alarms)
	}
	if on != onLambda && *promtool != "" {
		evaluate(t, rec, noPageUntil(rec.minutes))
	}
}

// wantFirstPage requires the alarm and the alert to stay silent for quiet minutes of the incident, and then to fire
// before the recording ends.
func wantFirstPage(t *testing.T, on platform, rec recording, alarm, alertLabels string, quiet int) {
	t.Helper()
	t.Logf("alarms at minutes %v, after %d of warm-up", rec.alarms, warmUp)
	if fired := rec.alarms[alarm]; len(fired) == 0 || fired[0] <= warmUp+quiet {
		t.Errorf("got %s at minutes %v, want it after minute %d", alarm, fired, warmUp+quiet)
	}
	if on == onLambda || *promtool == "" {
		return
	}
	fired := func(minutes int) object {
		return object{"eval_time": fmt.Sprint(minutes, "m"), "expr": fmt.Sprintf(
			`group(count_over_time(ALERTS{%s, severity="page", alertstate="firing"}[%dm]))`, alertLabels, minutes)}
	}
	atEnd := fired(rec.minutes)
	atEnd["exp_samples"] = []object{{"labels": "{}", "value": 1}}
	evaluate(t, rec, fired(warmUp+quiet), atEnd)
}

const longBurstLabels = `alertname="` + failingAlert + `", cause="long_burst"`

func TestOnePaymentThatAlwaysTimesOutPagesWithinThreeHours(t *testing.T) {
	t.Parallel()
	onEachPlatform(t, []int{100, 3}, func(t *testing.T, on platform, limit int) {
		t.Helper()
		rec := record(t, on, scenario{
			prepare: func(w *harness) {
				w.useLookup()
				w.setReceiveLimit(limit)
			},
			begin: sendOnly(timesOut),
		}, row{}, 180)
		alarm := attentionAlarm
		if on == onLambda {
			alarm = map[int]string{100: "unknown", 3: "needs-attention"}[limit]
		}
		wantFirstPage(t, on, rec, alarm, `alertname="`+attentionAlert+`"`, 65)
	})
}

func TestOrderedGroupThatIsBehindPages(t *testing.T) {
	t.Parallel()
	onEachPlatform(t, []int{100}, func(t *testing.T, on platform, _ int) {
		t.Helper()
		rec := record(t, on, scenario{prepare: (*harness).useGroups, begin: func(w *harness) {
			for range 3 {
				w.sendToGroup("g", lostOnce)
			}
			w.sendToGroup("g", "") // The alert fires only if a message waits behind the payment.
		}}, row{}, 145)
		wantFirstPage(t, on, rec, failingAlarm, longBurstLabels, 120)
	})
}

func TestLongOutageOfCallsAndSearchPagesWithinTwelveMinutes(t *testing.T) {
	t.Parallel()
	for _, perMinute := range []int{2, 30} {
		t.Run(fmt.Sprint(perMinute), func(t *testing.T) {
			t.Parallel()
			onEachPlatform(t, []int{100}, func(t *testing.T, on platform, _ int) {
				t.Helper()
				rec := record(t, on, scenario{prepare: (*harness).useLookup, begin: func(w *harness) {
					w.traffic, w.stream = 0, make([]string, perMinute)
					w.apiDown.Store(true)
				}}, row{}, 12)
				wantFirstPage(t, on, rec, failingAlarm, `alertname="`+failingAlert+`"`, 3)
			})
		})
	}
}

func TestThirtySecondOutageOfCallsAndSearchPagesNobody(t *testing.T) {
	t.Parallel()
	onEachPlatform(t, []int{100}, func(t *testing.T, on platform, _ int) {
		t.Helper()
		wantNoPage(t, on, record(t, on, scenario{prepare: (*harness).useLookup, each: func(w *harness) {
			w.stream = nil
			if w.minute == warmUp {
				w.stream = slices.Repeat([]string{""}, 60)
				w.breakAPIFor(30 * time.Second)
			}
		}}, row{}, 90))
	})
}

func TestDeclinesOfAnOptionalStepPageNobody(t *testing.T) {
	t.Parallel()
	onEachPlatform(t, []int{100}, func(t *testing.T, on platform, _ int) {
		t.Helper()
		wantNoPage(t, on, record(t, on, scenario{begin: func(w *harness) { w.fault = optional }}, row{}, 35))
	})
}
