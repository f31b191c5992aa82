package compare_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/compare"
)

// payWithLabels runs a refund whose only step returns err, and returns the start of its statement row.
func (d *fixture) payWithLabels(id, stepName string, labels map[string]string, err error) (row string) {
	_, _ = dedupe.Do(d.t.Context(), d.client.Dedupe, d.key(id), []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, stepName, func(_ context.Context, key string) (string, error) {
				row = fmt.Sprintf("re_%s;%s;paid;", id, key)
				return "re_" + id, err
			})
		}, dedupe.Labels(labels))
	return row
}

func (d *fixture) readAmounts(rows ...string) {
	text := "id;reference;status;Betrag\n" + strings.Join(rows, "\n") + "\n"
	d.Lines = must(compare.ReadStatement("bank.csv", strings.NewReader(text), compare.StatementColumns{
		Reference: "reference", ID: "id", Amount: "betrag",
		Statuses: map[string]compare.LineStatus{"status=pending": compare.LinePaid}, Final: []string{"status=paid"},
	}))
	d.Amount.Label = "amount"
}

func TestAmountsAreComparedExactly(t *testing.T) {
	t.Parallel()
	const wrong, ambiguous = "wrong_amount a pay re_a", "either thousands or decimals"
	for _, c := range []struct {
		cell, label                 string
		columnDivisor, labelDivisor int64
		neighbor                    string // how the statement writes another payment of 5
		want, gap                   string
	}{
		{cell: "10.02", label: "10.02"},
		{cell: "-10,02 €", label: "10.020000 EUR"},
		{cell: "10.02", label: "1002", labelDivisor: 100},
		{cell: "1002", label: "10.02", columnDivisor: 100},
		{cell: "1.234.567,89", label: "1234567.89"},
		{cell: "1\u202f002,500", label: "1002.5"},
		{cell: "CHF 1'002.50", label: "1002.5"},
		{cell: "Rs.12,34,567", label: "1234567"},
		{cell: "$.50", label: "50", labelDivisor: 100},
		{cell: "000010", label: "10"},
		{cell: "0,500", label: "500", labelDivisor: 1000},
		{cell: "1,002", label: "1002", columnDivisor: 1},
		{cell: "1,002", label: "1002", neighbor: "5.00"},
		{cell: "1.002", label: "1002", neighbor: "5,00"},
		{cell: "1,002", label: "1002", neighbor: "5,00", want: wrong},
		{cell: "1002.00", label: "1002", labelDivisor: 100, want: wrong},
		{cell: "0.00", label: "10.02", want: wrong},
		{cell: "90071992547409.93", label: "90071992547409.92", want: wrong},
		{cell: "1,002", label: "1002", gap: `the statement's amount "1,002" is ambiguous, because its separator`},
		{cell: "1002", label: "1.002", gap: ambiguous},
		{cell: "10.02", label: "10.02", labelDivisor: 100, gap: `the label's value "10.02" has decimals`},
		{cell: "", label: "10.02", gap: "is not a number"},
		{cell: "1.002E+3", label: "1002", gap: "is not a number"},
		{cell: "1,0,2", label: "102", gap: "is not a number"},
	} {
		t.Run(c.cell+" and "+c.label, func(t *testing.T) {
			withFixture(t, func(d *fixture) {
				rows := []string{d.payWithLabels("a", "pay", map[string]string{"amount": c.label}, nil) + c.cell}
				if c.neighbor != "" {
					rows = append(rows, d.payWithLabels("b", "pay", map[string]string{"amount": "5"}, nil)+c.neighbor)
				}
				d.readAmounts(rows...)
				d.Amount.ColumnDivisor, d.Amount.LabelDivisor, d.gap = c.columnDivisor, c.labelDivisor, c.gap
				found := d.compare()
				if got := summarize(found.Discrepancies); got != c.want {
					d.t.Errorf("got %q, want %q", got, c.want)
				}
				if matched := found.Matched == len(rows); matched != (c.want+c.gap == "") {
					d.t.Errorf("got %d of %d steps matched", found.Matched, len(rows))
				}
			})
		})
	}
}

func TestAnAmountIsCheckedOrReportedAsUnchecked(t *testing.T) {
	t.Parallel()
	ten := map[string]string{"amount": "10"}
	runScenarios(t, []scenario{
		{"no label", "", func(d *fixture) {
			d.readAmounts(d.payWithLabels("a", "pay", nil, nil)+"10", d.payWithLabels("b", "pay", nil, nil)+"10")
			d.gap = `(2 in all), because the label "amount" is not in the record`
		}},
		{"a truncated label", "", func(d *fixture) {
			long := map[string]string{"amount": "10" + strings.Repeat(" ", 300) + "5"}
			d.readAmounts(d.payWithLabels("a", "pay", long, nil) + "10")
			d.gap = "is not in the record"
		}},
		{"an item of a loop", "", func(d *fixture) {
			d.readAmounts(d.payWithLabels("a", "pay/line-1", ten, nil) + "4")
			d.gap = "one item of a loop"
		}},
		{"a step that is not listed", "", func(d *fixture) {
			d.readAmounts(d.payWithLabels("a", "pay", ten, nil)+"10", d.payWithLabels("b", "fee", ten, nil)+"1")
			d.Steps = []string{"pay"}
		}},
		{"settled with another amount", "wrong_amount a pay re_a", func(d *fixture) {
			row := d.payWithLabels("a", "pay", ten, nil)
			d.readAmounts(strings.Replace(row, "paid", "pending", 1)+"10", row+"11")
		}},
		{"a step that the record has dropped", "unexpected a pay re_a; wrong_amount a pay re_a", func(d *fixture) {
			d.readAmounts(d.payWithLabels("a", "pay", ten, dedupe.NotCommitted(errLost)) + "11")
			d.Steps = []string{"pay"}
		}},
	})
}

func TestAmountColumnDoesNotClassifyLines(t *testing.T) {
	t.Parallel()
	columns := compare.StatementColumns{ID: "id", Amount: "Betrag"}
	lines := must(compare.ReadStatement("bank.csv", strings.NewReader("id,Betrag\nre_1,+10\n"), columns))
	if lines[0].Status == compare.LinePaid {
		t.Error("got a paid line, want an unclassified one, because its sign may mark a return")
	}
}

// Amounts rarely repeat, so keeping them would double the memory that a statement of other business takes.
func TestIgnoredLineKeepsOnlyTheDecimalMarkOfItsAmount(t *testing.T) {
	t.Parallel()
	withFixture(t, func(d *fixture) {
		payment := d.payWithLabels("a", "pay", map[string]string{"amount": "4200"}, nil) + "4.200\n"
		text := strings.NewReader("id;reference;status;Betrag\n" + payment + "fee_1;;fee;0,25\n")
		d.Lines = must(compare.ReadStatement("bank.csv", text, compare.StatementColumns{
			Reference: "reference", ID: "id", Amount: "betrag",
			Statuses: map[string]compare.LineStatus{"status=paid": compare.LinePaid, "status=fee": compare.LineIgnored},
		}))
		d.Amount.Label = "amount"
		if _, amount := d.Lines[1].Describe(); amount != "" {
			d.t.Errorf("got the amount %q for an ignored line, want none", amount)
		}
		if got := d.compare(); got.Matched != 1 || len(got.Discrepancies) > 0 {
			d.t.Errorf("got %+v, want the fee to show that 4.200 means 4200", got)
		}
	})
}
