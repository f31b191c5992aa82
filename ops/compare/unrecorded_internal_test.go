package compare

import (
	"strings"
	"testing"
)

func TestPaymentIsFinalOnlyIfItsStatusCannotBePending(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		cell, rule string
		want       bool
	}{
		{"booked", "booked", true},
		{"SPEND", "spend", true},
		{"payment_pending", "payment_pending", false},
		{"requires_action", "requires_action", false},
		{"Unclaimed", "unclaimed", false},
		{"pending", "*", false},
	} {
		columns := StatementColumns{ID: "id", Statuses: map[string]LineStatus{"state=" + c.rule: LinePaid}}
		lines, err := ReadStatement("bank.csv", strings.NewReader("id,state\n1,"+c.cell+"\n"), columns)
		if err != nil {
			t.Fatal(err)
		}
		if got := lines[0].isFinalPayment(); got != c.want {
			t.Errorf("%s under state=%s is final: got %t, want %t", c.cell, c.rule, got, c.want)
		}
	}
}
