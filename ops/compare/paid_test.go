package compare_test

import (
	"slices"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestOrderIsPaidOnlyIfAllStepsAreBooked(t *testing.T) {
	t.Parallel()
	withFixture(t, func(d *fixture) {
		hold := step{"hold", d.book}
		d.deliver("paid", hold, step{"pay/x", d.book})
		d.deliver("twice", hold, step{"pay/x", d.bookTwice})
		d.deliver("half", hold, step{"pay/x", newKey})
		d.deliver("unlisted", hold)
		for _, pay := range []stepEffect{newKey, newKey, d.book} {
			d.deliver("rekeyed", hold, step{"pay/x", pay})
		}
		var orders []compare.RequestedOperation
		for _, id := range []string{"paid", "twice", "half", "never", "rekeyed"} {
			steps := []string{"hold", "pay/x", "pay/x"}
			orders = append(orders, compare.RequestedOperation{Key: d.key(id), Steps: steps})
		}

		got := must(compare.FindPaid(orders, append(d.Lines, d.Lines...)))
		if want := []dedupe.Key{d.key("paid"), d.key("twice"), d.key("rekeyed")}; !slices.Equal(got.Paid, want) {
			t.Errorf("got paid keys %v, want %v", got.Paid, want)
		}
		p := got.Partial
		if len(p) != 1 || p[0].Key != d.key("half") || !slices.Equal(p[0].UnbookedSteps, []string{"pay/x"}) {
			t.Errorf("got partially paid orders %v, want only order \"half\" with step pay/x unbooked", p)
		}
		if want := []dedupe.Key{d.key("never")}; !slices.Equal(got.Unpaid, want) {
			t.Errorf("got unpaid keys %v, want %v", got.Unpaid, want)
		}
		if got, want := summarize(got.Discrepancies), "duplicate twice pay/x re_4 re_5; no_record re_7"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestAnOrderWithoutStepsIsRejected(t *testing.T) {
	t.Parallel()
	key := dedupe.Key{Operation: "refund", ID: "order-17"}
	if got, err := compare.FindPaid([]compare.RequestedOperation{{Key: key}}, nil); err == nil {
		t.Errorf("got %+v, want an error", got)
	}
}

// If a bank export contains no downstream keys, its lines must be reported as discrepancies. Otherwise they would be
// mistaken for fees, and their orders would be paid again.
func TestExportWithoutKeysIsReportedAsDiscrepancy(t *testing.T) {
	t.Parallel()
	withFixture(t, func(d *fixture) {
		d.refund("a", d.book)
		d.refund("b", d.book)
		d.Lines[1] = compare.StatementLine{File: "other-bank.csv", Reference: "Refund", ID: "re_2"}
		steps := []string{"pay"}
		orders := []compare.RequestedOperation{{Key: d.key("a"), Steps: steps}, {Key: d.key("b"), Steps: steps}}
		got, want := summarize(must(compare.FindPaid(orders, d.Lines)).Discrepancies), "no_record re_2"
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestPaymentForRetriedImportIsFoundAfterSecondRestore(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ retries, newKeys int }{{1, 0}, {4, 0}, {1, 3}, {2, 2}} {
		withFixture(t, func(d *fixture) {
			d.refund("plain", d.book)
			d.importKey("a")
			d.decide("a", admin.ActionTerminate)
			for range c.retries - 1 {
				d.decide("a", admin.ActionAllowRetry)
				d.refund("a", returns("", dedupe.Permanent(errLost)))
			}
			d.decide("a", admin.ActionAllowRetry)
			d.refund("a", append(slices.Repeat([]stepEffect{newKey}, c.newKeys), d.book)...)
			d.use(memstore.New())

			d.Steps = []string{"pay"}
			orders := []compare.RequestedOperation{
				{Key: d.key("plain"), Steps: d.Steps}, {Key: d.key("a"), Steps: d.Steps},
			}
			if got := must(compare.FindPaid(orders, d.Lines)); len(got.Paid) != 2 || len(got.Discrepancies) > 0 {
				d.t.Errorf("%+v: got %+v, want two paid orders", c, got)
			}
			d.importKey("plain")
			d.importKey("a")
			if got := d.compare(); got.Matched != 2 || len(got.Discrepancies) > 0 {
				d.t.Errorf("%+v: got %+v, want two matched steps", c, got)
			}
		})
	}
}

func TestRetryingAnImportedPaidOrderIsReportedAsDuplicate(t *testing.T) {
	t.Parallel()
	withFixture(t, func(d *fixture) {
		d.refund("a", d.book)
		d.use(memstore.New())
		d.importKey("a")
		d.decide("a", admin.ActionTerminate)
		d.decide("a", admin.ActionAllowRetry)
		d.refund("a", d.book)
		paid := must(compare.FindPaid([]compare.RequestedOperation{{Key: d.key("a"), Steps: []string{"pay"}}}, d.Lines))
		for _, found := range [][]compare.Discrepancy{paid.Discrepancies, d.compare().Discrepancies} {
			if got, want := summarize(found), "duplicate a pay re_1 re_2"; got != want {
				d.t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}
