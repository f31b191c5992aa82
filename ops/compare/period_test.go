package compare_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// Exhaustion resets the attempt count, so by that count the redriven run is the first. The provider has forgotten the
// key sooner than SameKey assumes, and no night's statement has both payments.
func TestLateRedriveIsInconclusiveWithoutEarlierStatement(t *testing.T) {
	t.Parallel()
	withFixture(t, func(d *fixture) {
		d.recovery = dedupe.SameKey(7 * 24 * time.Hour)
		d.client.Dedupe = must(dedupe.NewClient(memstore.New(), dedupe.Config{MaxAttempts: 1}))
		d.refund("a", d.booksAnd(errLost))
		time.Sleep(4 * 24 * time.Hour)
		d.Lines, d.From, d.To = nil, d.From.AddDate(0, 0, 4), d.To.AddDate(0, 0, 4)
		d.refund("a", d.book)
		d.gap = "all statements starting from 2000-01-01"
		d.compare()
	})
}

func TestLateRetryIsInconclusiveWithoutEarlierStatement(t *testing.T) {
	t.Parallel()
	withFixture(t, func(d *fixture) {
		d.blind = true
		d.refund("a", d.booksAnd(errLost))
		time.Sleep(4 * 24 * time.Hour)
		d.Lines, d.From, d.To = nil, d.From.AddDate(0, 0, 4), d.To.AddDate(0, 0, 4)
		d.refund("a", d.book)
		d.gap = "all statements starting from 2000-01-01"
		d.compare()
	})
}

func TestOnlyStepsWellInsideThePeriodAreReportedMissing(t *testing.T) {
	t.Parallel()
	swallowAt := func(d *fixture, t time.Time) {
		time.Sleep(time.Until(t))
		d.refund("a", swallow)
	}
	runScenarios(t, []scenario{
		{"yesterday", "", func(d *fixture) {
			d.From = time.Now().Add(time.Minute)
			d.refund("a", swallow)
		}},
		{"within the clock skew of the period's start", "", func(d *fixture) {
			d.From = time.Now().Add(-time.Second)
			d.refund("a", swallow)
		}},
		{"in the last hour", "", func(d *fixture) {
			d.refund("b", d.book)
			swallowAt(d, d.To.Add(-59*time.Minute))
		}},
		{"before the last hour", "missing a pay", func(d *fixture) { swallowAt(d, d.To.Add(-70*time.Minute)) }},
		{"started today and paid tomorrow", "", func(d *fixture) {
			d.refund("b", d.book)
			d.refund("a", returns("", errLost))
			swallowAt(d, d.To)
		}},
		{"in a period that has not ended", "", func(d *fixture) {
			d.To = d.To.Add(240 * time.Hour)
			d.MaxLatency = 25 * time.Hour
			d.gap = "has not ended"
			d.refund("a", swallow)
		}},
		{"in an inferred period", "missing inside pay", func(d *fixture) {
			d.From, d.To = time.Time{}, time.Time{}
			d.gap = "start and end of the period"
			d.refund("before", swallow)
			d.refund("first", d.book)
			d.refund("early", swallow)
			time.Sleep(2 * time.Hour)
			d.refund("inside", swallow)
			time.Sleep(2 * time.Hour)
			d.refund("late", swallow)
			d.refund("last", d.book)
			d.refund("after", swallow)
		}},
		{"an old unknown outcome does not extend an inferred period", "", func(d *fixture) {
			d.From, d.To = time.Time{}, time.Time{}
			d.gap = "start and end of the period"
			d.refund("old", returns("", errLost))
			time.Sleep(3 * time.Hour)
			d.refund("yesterday", swallow)
			time.Sleep(3 * time.Hour)
			d.refund("old", d.book)
			d.refund("today", d.book)
		}},
	})
}
