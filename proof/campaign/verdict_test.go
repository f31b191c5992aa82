package main

import (
	"testing"

	"github.com/claimonce/claimonce/store"
)

var (
	completed = ending{state: store.StateCompleted}
	failed    = ending{state: store.StateFailed}
	halfDone  = ending{store.StateFailed, true}
)

// What the campaign would overlook, it could not prove.
func TestJudge(t *testing.T) {
	t.Parallel()
	made := map[string]order{
		"once": {}, "twice": {}, "never": {}, "open": {},
		"denied": {}, "declined": {declined: true}, "paid though declined": {declined: true},
	}
	paid := map[string]effects{
		"once": {0, 1}, "twice": {0, 3}, "open": {0, 1}, "denied": {0, 1},
		"paid though declined": {0, 1}, "nobody's": {0, 1},
	}
	records := map[string]ending{
		"once": completed, "twice": completed, "never": completed, "open": {state: store.StateUnknown},
		"denied": failed, "declined": failed, "paid though declined": failed,
	}
	got, wrong := judge(made, paid, records)
	want := Verdict{Operations: 7, Effects: 8, Double: 2, Failed: 1, Lost: 2, Contradicted: 2, Strange: 1}
	if got != want {
		t.Errorf("got %+v, want %+v; %q", got, want, wrong)
	}
	if err := (result{Verdict: got}).verdict(); err == nil {
		t.Error("it passes")
	}
	if err := (result{Verdict: Verdict{Operations: 1, Effects: 1}}).verdict(); err != nil {
		t.Errorf("all was as promised: %v", err)
	}
}

func TestJudgeCountsEachStep(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		order order
		paid  effects
		end   ending
		want  Verdict
	}{
		"each once":            {order{}, effects{1, 1}, completed, Verdict{}},
		"two holds":            {order{}, effects{2, 1}, completed, Verdict{Double: 1, DoubleHolds: 1}},
		"two payments":         {order{}, effects{1, 2}, completed, Verdict{Double: 1}},
		"hold skipped":         {order{}, effects{0, 1}, completed, Verdict{Lost: 1}},
		"payment skipped":      {order{}, effects{1, 0}, completed, Verdict{Lost: 1}},
		"hold declined":        {order{holdDeclined: true}, effects{}, failed, Verdict{Failed: 1}},
		"paid after a decline": {order{holdDeclined: true}, effects{0, 1}, completed, Verdict{Lost: 1}},
		"payment declined":     {order{declined: true}, effects{1, 0}, halfDone, Verdict{Failed: 1}},
		"hold forgotten":       {order{declined: true}, effects{1, 0}, failed, Verdict{Contradicted: 1}},
	} {
		c.order.twoSteps = true
		c.want.Operations, c.want.TwoSteps = 1, 1
		c.want.Effects, c.want.Holds = c.paid.holds+c.paid.payments, c.paid.holds
		got, _ := judge(
			map[string]order{name: c.order}, map[string]effects{name: c.paid}, map[string]ending{name: c.end})
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
