package compare_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/ops/compare"
)

func TestReturnIsNotPaidIfItsColumnWasNotClassified(t *testing.T) {
	t.Parallel()
	for column, values := range map[string][2]string{
		"Amount":             {"-12.50", "12.50"},
		"Amount (EUR)":       {"-12.50", "12.50"},
		"Amount in CHF":      {"-12.50", "12.50"},
		"amount_usd":         {"-12.50", "12.50"},
		"Transaction amount": {"-12.50", "12.50"},
		"Credit/Debit":       {"Debit", "Credit"},
		"DR / CR":            {"DR", "CR"},
		"Debit or credit":    {"D", "C"},
		"CdtDbtInd":          {"DBIT", "CRDT"},
	} {
		text := "id,status," + column + "\n1,booked," + values[0] + "\n2,booked," + values[1] + "\n"
		columns := compare.StatementColumns{
			ID: "id", Statuses: map[string]compare.LineStatus{"status=booked": compare.LinePaid},
		}
		lines := must(compare.ReadStatement("bank.csv", strings.NewReader(text), columns))
		if lines[1].Status == compare.LinePaid {
			t.Errorf("%s: got a paid line for %s, want it to need a flag", column, values[1])
		}
	}
}

func TestColumnOfAnAmountCheckNeedsAFlagIfItsSignsDiffer(t *testing.T) {
	t.Parallel()
	columns := compare.StatementColumns{
		ID: "id", Amount: "Betrag", Statuses: map[string]compare.LineStatus{"status=booked": compare.LinePaid},
	}
	for amount, want := range map[string]bool{"-10,02": true, "10,02": false, "10,02 H": false} {
		text := "id;status;Betrag\n1;booked;-5,00\n2;booked;" + amount + "\n"
		lines := must(compare.ReadStatement("bank.csv", strings.NewReader(text), columns))
		if got := lines[1].Status == compare.LinePaid; got != want {
			t.Errorf("%s is paid: got %t, want %t", amount, got, want)
		}
	}
}

func TestAmountThatIsNotANumberIsNamedAsTheCause(t *testing.T) {
	t.Parallel()
	columns := compare.StatementColumns{
		Reference: "reference", ID: "id", Statuses: map[string]compare.LineStatus{"status=paid": compare.LinePaid},
	}
	const cause = "not a plain number, such as 12.50; check the file, or download it again: line 2"
	for amount, want := range map[string]bool{
		"4.250E+01": true, "４２．５０": true, "NaN": true, "#REF!": true, "0.00": false, "": false,
	} {
		withFixture(t, func(d *fixture) {
			d.refund("order-1", d.book)
			text := "reference,id,status,amount\n" + d.Lines[0].Reference + ",re_1,paid," + amount + "\n"
			d.Lines = must(compare.ReadStatement("bank.csv", strings.NewReader(text), columns))
			_, err := compare.Run(d.t.Context(), d.client.Dedupe, d.Statement)
			if !errors.Is(err, compare.ErrInconclusive) || strings.Contains(err.Error(), cause) != want {
				d.t.Errorf("%q: got %v, want an inconclusive comparison that blames the format: %t", amount, err, want)
			}
		})
	}
}
