package main

import (
	"encoding/json"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/store"
)

var (
	completed  = finalRecordState{state: store.StateCompleted}
	failed     = finalRecordState{state: store.StateFailed}
	partial    = finalRecordState{store.StateTerminated, true}
	terminated = finalRecordState{state: store.StateTerminated}
)

func refunds[V any](byID map[string]V) map[dedupe.Key]V {
	all := map[dedupe.Key]V{}
	for id, v := range byID {
		all[dedupe.Key{Operation: routeRefund, ID: id}] = v
	}
	return all
}

func TestVerdictDetectsEachKindOfViolation(t *testing.T) {
	t.Parallel()
	made := map[string]expectedOperation{
		"once": {}, "twice": {}, "never": {}, "open": {},
		"denied": {}, "declined": {declined: true}, "paid though declined": {declined: true},
	}
	paid := map[string]effectCounts{
		"once": {payments: 1}, "twice": {payments: 3}, "open": {payments: 1}, "denied": {payments: 1},
		"paid though declined": {payments: 1}, "nobody's": {payments: 1},
	}
	records := map[string]finalRecordState{
		"once": completed, "twice": completed, "never": completed, "open": {state: store.StateUnknown},
		"denied": failed, "declined": failed, "paid though declined": failed,
	}
	got, wrong := verdictInputs{refunds(made), refunds(paid), refunds(records)}.computeVerdict()
	want := Verdict{Operations: 7, Effects: 8, Double: 2, Failed: 1, Lost: 2, Contradicted: 2, Unexpected: 1}
	if got != want {
		t.Errorf("got %+v, want %+v; %q", got, want, wrong)
	}
	if err := (runResult{Verdict: got}).checkGuarantees(); err == nil {
		t.Error("checkGuarantees succeeded despite violations")
	}
	if err := (runResult{Verdict: Verdict{Operations: 1, Effects: 1}}).checkGuarantees(); err != nil {
		t.Errorf("checkGuarantees failed for a run without violations: %v", err)
	}
}

func TestVerdictCountsEffectsPerStep(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		order expectedOperation
		paid  effectCounts
		end   finalRecordState
		want  Verdict
	}{
		"each step runs once": {expectedOperation{}, effectCounts{1, 1, 0}, completed, Verdict{}},
		"two holds": {
			expectedOperation{}, effectCounts{2, 1, 0}, completed, Verdict{Double: 1, DoubleHolds: 1},
		},
		"two payments":    {expectedOperation{}, effectCounts{1, 2, 0}, completed, Verdict{Double: 1}},
		"hold skipped":    {expectedOperation{}, effectCounts{0, 1, 0}, completed, Verdict{Lost: 1}},
		"payment skipped": {expectedOperation{}, effectCounts{1, 0, 0}, completed, Verdict{Lost: 1}},
		"hold declined":   {expectedOperation{holdDeclined: true}, effectCounts{}, failed, Verdict{Failed: 1}},
		"paid after a decline": {
			expectedOperation{holdDeclined: true}, effectCounts{0, 1, 0}, completed, Verdict{Lost: 1},
		},
		"payment declined":     {expectedOperation{declined: true}, effectCounts{1, 0, 0}, partial, Verdict{Failed: 1}},
		"terminated":           {expectedOperation{holdDeclined: true}, effectCounts{}, terminated, Verdict{Failed: 1}},
		"terminated, but owed": {expectedOperation{}, effectCounts{}, terminated, Verdict{Lost: 1}},
		"terminated, but paid": {expectedOperation{}, effectCounts{1, 1, 0}, partial, Verdict{Contradicted: 1}},
		"failed after a hold": {
			expectedOperation{declined: true},
			effectCounts{1, 0, 0},
			finalRecordState{store.StateFailed, true},
			Verdict{Contradicted: 1},
		},
		"hold forgotten": {expectedOperation{declined: true}, effectCounts{1, 0, 0}, failed, Verdict{Contradicted: 1}},
	} {
		c.order.twoSteps = true
		c.want.Operations, c.want.TwoSteps = 1, 1
		c.want.Effects, c.want.Holds = c.paid.holds+c.paid.payments, c.paid.holds
		key := dedupe.Key{Operation: routeRefund, ID: name}
		got, _ := verdictInputs{
			map[dedupe.Key]expectedOperation{key: c.order},
			map[dedupe.Key]effectCounts{key: c.paid},
			map[dedupe.Key]finalRecordState{key: c.end},
		}.computeVerdict()
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// A refund and a charge share a key but have different amounts. Both records are completed, so only the journal can
// reveal misrouting.
func TestVerdictDetectsMisroutedMessages(t *testing.T) {
	t.Parallel()
	refund, charge := parseOperationID("refund/k"), parseOperationID("charge/k")
	orders := map[dedupe.Key]expectedOperation{refund: {amount: "1"}, charge: {amount: "2"}}
	records := map[dedupe.Key]finalRecordState{refund: completed, charge: completed}
	type faults struct{ double, lost, strange int }
	for name, c := range map[string]struct {
		journal []fakebank.Receipt
		want    map[string]faults
	}{
		"routed correctly": {[]fakebank.Receipt{receipt("refund/k", "1"), receipt("charge/k", "2")}, nil},
		"mistaken for a duplicate": {
			[]fakebank.Receipt{receipt("refund/k", "1")}, map[string]faults{routeCharge: {lost: 1}},
		},
		"run by a third handler": {
			[]fakebank.Receipt{receipt("refund/k", "1"), receipt("payout/k", "2")},
			map[string]faults{routeCharge: {lost: 1}, routePayout: {strange: 1}},
		},
		"swapped": {
			[]fakebank.Receipt{receipt("refund/k", "2"), receipt("charge/k", "1")},
			map[string]faults{routeRefund: {strange: 1}, routeCharge: {strange: 1}},
		},
	} {
		all := verdictInputs{orders, countEffects(c.journal, orders), records}
		verdicts := all.verifyEachRoute()
		for _, route := range routeNames() {
			v := verdicts[route]
			if got := (faults{v.Double, v.Lost, v.Unexpected}); got != c.want[route] {
				t.Errorf("%s, route %s: got %+v, want %+v", name, route, got, c.want[route])
			}
		}
		whole, _ := all.computeVerdict()
		if err := (runResult{Verdict: whole}).checkGuarantees(); (err == nil) != (c.want == nil) {
			t.Errorf("%s: unexpected result from checkGuarantees: %v", name, err)
		}
	}
}

func receipt(operation string, amount json.Number) fakebank.Receipt {
	return fakebank.Receipt{Payment: fakebank.Payment{Operation: operation, Amount: amount}}
}
