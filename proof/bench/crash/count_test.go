package crash_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/proof/bench/crash"
)

func TestEachRefundHasOneOutcome(t *testing.T) {
	t.Parallel()
	once, twice := []string{"ch_1"}, []string{"ch_1", "ch_1"}
	cases := []struct {
		name     string
		evidence crash.Evidence
		want     crash.Outcome
	}{
		{"paid and gone", crash.Evidence{Statement: once}, crash.PaidOnce},
		{"two payments", crash.Evidence{Statement: twice}, crash.PaidTwice},
		{"three payments", crash.Evidence{Statement: append(twice, "ch_1")}, crash.PaidTwice},
		{"unpaid and gone", crash.Evidence{}, crash.Lost},
		{"unpaid and listed", crash.Evidence{Queued: once, ForAPerson: once}, crash.ForAPerson},
		{"paid and listed", crash.Evidence{Statement: once, Queued: once, ForAPerson: once}, crash.ForAPerson},
		{"repeated and listed", crash.Evidence{Statement: twice, Queued: once, ForAPerson: once}, crash.PaidTwice},
		{"an unpaid dead letter", crash.Evidence{DeadLetters: once}, crash.DeadLetter},
		{"a paid dead letter", crash.Evidence{Statement: once, DeadLetters: once}, crash.DeadLetter},
		{"a repeated dead letter", crash.Evidence{Statement: twice, DeadLetters: once}, crash.PaidTwice},
	}
	for _, c := range cases {
		got, err := crash.Count([]crash.Refund{{Charge: "ch_1", Mishap: crash.KilledAfterAnswer}}, c.evidence)
		want := crash.Tally{c.want: {crash.KilledAfterAnswer: 1}}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v and %v, want %v", c.name, got, err, want)
		}
	}
}

func TestARepeatDoesNotHideALoss(t *testing.T) {
	t.Parallel()
	script := []crash.Refund{{Charge: "ch_1"}, {Charge: "ch_2"}}
	got, err := crash.Count(script, crash.Evidence{Statement: []string{"ch_1", "ch_1"}})
	if err != nil || got.Total(crash.PaidTwice) != 1 || got.Total(crash.Lost) != 1 {
		t.Errorf("got %v and %v, want one paid twice and one lost", got, err)
	}
}

func TestDoubtfulEvidenceIsNotCounted(t *testing.T) {
	t.Parallel()
	for want, evidence := range map[string]crash.Evidence{
		"still queued":     {Queued: []string{"ch_1"}},
		"nobody asked for": {Statement: []string{"ch_1", "ch_2"}},
	} {
		got, err := crash.Count([]crash.Refund{{Charge: "ch_1"}}, evidence)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v and %v, want an error with %q", got, err, want)
		}
	}
}
