package operator_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/ops/operator"
)

func TestAStatementThatCouldHideAPaymentIsRefused(t *testing.T) {
	t.Parallel()
	const key = "0b0e8f2c-1111-4222-8333-444455556666"
	for text, want := range map[string]string{
		"Referenz;ID\n" + key + ";1\nreference;id\n" + key + ";2\n": "line 2: it is above the header",
		"reference;id\n" + key + ";1,23457E+15\n":                   "line 2: a spreadsheet has rounded",
		"reference,id\n" + key + ",1.2E+11\n":                       "line 2: a spreadsheet has rounded",
	} {
		columns := operator.Columns{Reference: "reference", ID: "id"}
		lines, _, err := operator.ReadStatement("may.csv", strings.NewReader(text), columns)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v and %v, want %q", text, lines, err, want)
		}
	}
}
