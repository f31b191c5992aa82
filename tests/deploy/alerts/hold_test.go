//go:build long

package alerts_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
)

func TestOutageWithHeldOutcomesPagesOnceAndNotForTheCatchUp(t *testing.T) {
	t.Parallel()
	const outage = 25
	for on, platform := range platforms {
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			rec := record(t, on, scenario{
				prepare: func(w *harness) { w.recovery = reconcile.Lookup(2*time.Minute, w.findPaid) },
				each: func(w *harness) {
					w.stream = make([]string, 10)
					if w.traffic = 0; w.minute < warmUp+outage {
						w.stream = slices.Repeat([]string{lostOnce}, 10)
					}
				},
			}, row{}, 90)
			if rec.alarms[failingAlarm] == nil {
				t.Errorf("got alarms at minutes %v, want %s", rec.alarms, failingAlarm)
			}
			for name, fired := range rec.alarms {
				if fired[0] > warmUp+outage || fired[len(fired)-1]-fired[0] >= len(fired) || name == attentionAlarm {
					t.Errorf("got %s at minutes %v, want at most one page, during the outage", name, fired)
				}
			}
			if on != onLambda && *promtool != "" {
				evaluate(t, rec, object{
					"expr": fmt.Sprintf(
						`count by (cause) (count_over_time(ALERTS{severity="page", alertstate="firing"}[%dm]))`,
						rec.minutes),
					"eval_time":   fmt.Sprint(rec.minutes, "m"),
					"exp_samples": []object{{"labels": `{cause="long_burst"}`, "value": 1}},
				})
			}
		})
	}
}

func TestPaymentsThatOnlyWaitForTheSearchPageNobody(t *testing.T) {
	t.Parallel()
	for on, platform := range platforms {
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			rec := record(t, on, scenario{
				prepare: func(w *harness) { w.recovery = reconcile.Lookup(2*time.Minute, w.findPaid) },
				each: func(w *harness) {
					if w.minute == warmUp {
						w.send(9, "acme", lostOnce)
					}
				},
			}, row{}, 90)
			if len(rec.alarms) > 0 {
				t.Errorf("got alarms at minutes %v, want none", rec.alarms)
			}
			if on != onLambda && *promtool != "" {
				evaluate(t, rec, object{
					"expr": fmt.Sprintf(
						`count_over_time(ALERTS{severity="page", alertstate="firing"}[%dm])`, rec.minutes),
					"eval_time":   fmt.Sprint(rec.minutes, "m"),
					"exp_samples": []object{},
				})
			}
		})
	}
}
