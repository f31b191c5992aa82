package crash_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/tests/bench/crash"
)

func TestEachRefundHasOneOutcome(t *testing.T) {
	t.Parallel()
	once, twice := []string{"ch_1"}, []string{"ch_1", "ch_1"}
	cases := []struct {
		name     string
		evidence crash.TrialEndState
		want     crash.RefundOutcome
	}{
		{"paid and deleted", crash.TrialEndState{Statement: once}, crash.PaidOnce},
		{"two payments", crash.TrialEndState{Statement: twice}, crash.PaidTwice},
		{"three payments", crash.TrialEndState{Statement: append(twice, "ch_1")}, crash.PaidTwice},
		{"unpaid and deleted", crash.TrialEndState{}, crash.Lost},
		{"unpaid and needs attention", crash.TrialEndState{Queued: once, NeedsAttention: once}, crash.NeedsAttention},
		{
			"paid and needs attention",
			crash.TrialEndState{Statement: once, Queued: once, NeedsAttention: once},
			crash.NeedsAttention,
		},
		{
			"paid twice and needs attention",
			crash.TrialEndState{Statement: twice, Queued: once, NeedsAttention: once},
			crash.PaidTwice,
		},
		{"an unpaid dead letter", crash.TrialEndState{DeadLetters: once}, crash.DeadLetter},
		{"a paid dead letter", crash.TrialEndState{Statement: once, DeadLetters: once}, crash.DeadLetter},
		{"a dead letter paid twice", crash.TrialEndState{Statement: twice, DeadLetters: once}, crash.PaidTwice},
	}
	for _, c := range cases {
		got, err := crash.CountOutcomes([]crash.Refund{{Charge: "ch_1", Fault: crash.KilledAfterResponse}}, c.evidence)
		want := crash.OutcomeCounts{c.want: {crash.KilledAfterResponse: 1}}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v and %v, want %v", c.name, got, err, want)
		}
	}
}

func TestDuplicatePaymentDoesNotMaskLostPayment(t *testing.T) {
	t.Parallel()
	script := []crash.Refund{{Charge: "ch_1"}, {Charge: "ch_2"}}
	got, err := crash.CountOutcomes(script, crash.TrialEndState{Statement: []string{"ch_1", "ch_1"}})
	if err != nil || got.Total(crash.PaidTwice) != 1 || got.Total(crash.Lost) != 1 {
		t.Errorf("got %v and %v, want one paid twice and one lost", got, err)
	}
}

func TestCountOutcomesRejectsInvalidEndState(t *testing.T) {
	t.Parallel()
	for want, evidence := range map[string]crash.TrialEndState{
		"still queued":      {Queued: []string{"ch_1"}},
		"not in the script": {Statement: []string{"ch_1", "ch_2"}},
	} {
		got, err := crash.CountOutcomes([]crash.Refund{{Charge: "ch_1"}}, evidence)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v and %v, want an error with %q", got, err, want)
		}
	}
}
