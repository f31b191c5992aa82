package compare_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store"
)

// readAsFinal reads the fixture's lines from a file, because only a file can show that a payment is final.
func (d *fixture) readAsFinal() {
	text := "id,reference,status\n"
	for _, line := range d.Lines {
		text += fmt.Sprintf("%s,%s,%d\n", line.ID, line.Reference, line.Status)
	}
	d.Lines = must(compare.ReadStatement("bank.csv", strings.NewReader(text), compare.StatementColumns{
		Reference: "reference", ID: "id", Final: []string{fmt.Sprint("status=", compare.LinePaid)},
		Statuses: map[string]compare.LineStatus{fmt.Sprint("status=", compare.LineDeclined): compare.LineDeclined},
	}))
}

func TestUnrecordedPaymentSaysWhyItsLineIsNotProof(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(d *fixture){
		"":                            func(*fixture) {},
		"confirms that the id column": func(d *fixture) { d.IDsVerified = false },
		"contradicts": func(d *fixture) {
			d.refund("b", d.book)
			d.Lines[1].ID = "txn_2"
		},
		"declined or returned": func(d *fixture) {
			declined := compare.StatementLine{Reference: d.Lines[0].Reference, ID: "re_9", Status: compare.LineDeclined}
			d.blind = true
			d.refund("a", returns("", errLost))
			d.Lines = append(d.Lines, declined)
		},
		"another finding": func(d *fixture) { // The record is from a backup, and lacks a later step.
			d.Steps = []string{"pay", "hold"}
			_, _ = d.book(d.t.Context(), store.Record{Key: d.key("a")}.DownstreamKey("hold", 0))
		},
		"has another finding": func(d *fixture) { // An earlier step was paid twice.
			d.scope.Tenant, d.Tenant = "acme", "acme"
			d.deliver("a", step{"hold", d.bookTwice}, step{"pay", d.booksAnd(errLost)})
		},
		"no provider id": func(d *fixture) { d.Lines[0].ID = "" },
		"its id also belongs": func(d *fixture) {
			d.refund("b", d.booksAnd(errLost))
			d.Lines[1].ID = d.Lines[0].ID
		},
		"the line or": func(d *fixture) {
			d.refund("b", d.booksAnd(errLost))
			d.Lines[0].Reference += " / " + d.Lines[1].Reference
			d.Lines = d.Lines[:1]
		},
		"spells ids differently": func(d *fixture) {
			d.refund("b", d.book)
			d.Lines[1].ID = strings.ToUpper(d.Lines[1].ID)
		},
		"not shown as final": func(d *fixture) {
			d.scope.Tenant, d.Tenant = "acme", "acme"
			row := d.payWithLabels("a", "pay", map[string]string{"amount": "10"}, errLost) + "10.00"
			d.readAmounts(strings.Replace(row, ";paid;", ";Pending;", 1))
		},
		"not one of those": func(d *fixture) {
			d.deliver("b", step{"hold", d.book})
			d.Steps = []string{"hold"}
		},
		"amount was not confirmed": func(d *fixture) {
			d.scope.Tenant, d.Tenant = "acme", "acme"
			d.readAmounts(d.payWithLabels("a", "pay", map[string]string{"amount": "10"}, errLost) + "0.25")
		},
	} {
		t.Run(want, func(t *testing.T) {
			withFixture(t, func(d *fixture) {
				d.refund("a", d.booksAnd(errLost))
				d.IDsVerified, d.Amount.Optional = true, true
				change(d)
				if d.Amount.Label == "" {
					d.readAsFinal()
				}
				found := d.compare()
				all := slices.Concat(found.Unresolved, found.Discrepancies)
				if len(all) == 0 || !strings.Contains(all[0].Detail, want) || want == "" && all[0].Detail != "" {
					d.t.Errorf("got %+v, want a first finding with the detail %q", all, want)
				}
			})
		})
	}
}
