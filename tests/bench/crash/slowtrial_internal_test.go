package crash

import (
	"reflect"
	"testing"
	"time"

	"github.com/claimonce/claimonce/tests/bench/task"
)

func TestSlowTrialCountsEachRefundOfScenario(t *testing.T) {
	t.Parallel()
	r := &slowTrialRun{bank: openSlowBank(t, LaggingSearch), refunds: map[string]*sentRefund{}}
	for _, charge := range chargesOf(Scenarios()...) {
		r.refunds[charge] = &sentRefund{queued: time.Second}
	}
	charges := chargesOf(Outage) // The last one is never paid.
	paid, flagged, refused, refusedTooLate := charges[0], charges[1], charges[2], charges[3]
	for _, charge := range []string{paid, flagged, refused, refusedTooLate, refusedTooLate} {
		if _, err := r.bank.payments.Pay(charge, charge); err != nil {
			t.Fatal(err)
		}
	}
	r.bank.serveCheckpoint(t.Context(), task.TooOld, refused)
	r.bank.serveCheckpoint(t.Context(), task.TooOld, refusedTooLate)
	r.refunds[flagged].queued = time.Minute

	got, err := r.results(TrialEndState{Queued: []string{flagged}, NeedsAttention: []string{flagged}})
	want := ScenarioResult{map[RefundOutcome]int{PaidOnce: 1, NeedsAttention: 2, PaidTwice: 1, Lost: 1}, time.Minute}
	if err != nil || !reflect.DeepEqual(got[Outage], want) {
		t.Errorf("got %v and %v, want %v", got[Outage], err, want)
	}
	if _, err := r.results(TrialEndState{Queued: []string{paid}}); err == nil {
		t.Error("got results while a message could still be retried, want an error")
	}
}
