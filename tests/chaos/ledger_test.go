package main

import (
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/fakebank"
)

func TestRunFailsUnlessEachRefundAndChargeIsBookedOnce(t *testing.T) {
	t.Parallel()
	journal := []fakebank.Receipt{
		{ID: "hold", Payment: fakebank.Payment{Operation: "refund/1", Reference: "hold-1"}},
		{ID: "refund", Payment: fakebank.Payment{Operation: "refund/1"}},
		{ID: "charge", Payment: fakebank.Payment{Operation: "charge/1"}},
		{ID: "payout", Payment: fakebank.Payment{Operation: "payout/1"}},
	}
	for _, c := range []struct {
		booked []string
		want   ledgerCheck
		passes bool
	}{
		{[]string{"charge", "refund"}, ledgerCheck{Rows: 2}, true},
		{[]string{"charge", "refund", "charge"}, ledgerCheck{Rows: 3, Double: 1}, false},
		{[]string{"charge", "refund", "other"}, ledgerCheck{Rows: 3, Unpaid: 1}, false},
		{nil, ledgerCheck{Unbooked: 2}, false},
	} {
		got := compareLedger(c.booked, journal)
		if *got != c.want {
			t.Errorf("ledger %q: got %+v, want %+v", c.booked, *got, c.want)
		}
		if err := (runResult{Ledger: got}).checkGuarantees(); (err == nil) != c.passes {
			t.Errorf("ledger %q: got error %v, want success = %v", c.booked, err, c.passes)
		}
	}
}
