package compare_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// payForAMonth pays on the first and the last day of a month, with the given windows, and adds a line without a record.
func (d *fixture) payForAMonth(firstWindowDays, lastWindowDays int) {
	const day = 24 * time.Hour
	records := engine.FromClient(d.client.Dedupe).Store()
	pay := func(id string, days int) {
		window := time.Duration(days) * day
		d.client.Dedupe = must(dedupe.NewClient(records, dedupe.Config{Window: window}))
		d.refund(id, d.book)
	}
	pay("before", firstWindowDays)
	d.Lines = nil
	time.Sleep(day)
	d.From = time.Now().Add(-time.Minute)
	pay("first", firstWindowDays)
	time.Sleep(30 * day)
	pay("last", lastWindowDays)
	d.To = time.Now().Add(12 * time.Hour)
	_, _ = d.book(d.t.Context(), store.Record{Key: d.key("gone")}.DownstreamKey("pay", 0))
}

func (d *fixture) keepForDuplicates(id string) {
	records := engine.FromClient(d.client.Dedupe).Store()
	rec := must(records.Load(d.t.Context(), d.key(id)))
	rec.ExpiresAt = time.Now().AddDate(0, 0, 29).UTC().Truncate(time.Second)
	must(records.CompareAndSwap(d.t.Context(), rec.Key, store.AtRevision(rec.Revision), rec))
}

func TestLinesWhoseRecordsMayHaveExpiredAreInconclusive(t *testing.T) {
	t.Parallel()
	const expired = "the records of these lines (1 in all) may have expired: line 4"
	runScenarios(t, []scenario{
		{"the default window", "", func(d *fixture) {
			d.payForAMonth(29, 29)
			d.gap = expired
		}},
		{"a window that covers the month", "no_record re_4", func(d *fixture) { d.payForAMonth(45, 45) }},
		{"a window that was raised during the month", "", func(d *fixture) {
			d.payForAMonth(29, 45)
			d.gap = expired
		}},
		{"a raised window after the older records are gone", "", func(d *fixture) {
			d.payForAMonth(29, 45)
			d.Lines, d.From = d.Lines[1:], d.From.Add(3*time.Hour)
			d.gap = expired
		}},
		{"a raised window, and an older record that its duplicates have kept", "", func(d *fixture) {
			d.payForAMonth(29, 45)
			d.keepForDuplicates("before")
			d.Lines, d.From = d.Lines[1:], d.From.Add(3*time.Hour)
			d.gap = expired
		}},
		{"the last days of the month", "no_record re_4", func(d *fixture) {
			d.payForAMonth(29, 29)
			d.Lines, d.From = d.Lines[1:], d.To.AddDate(0, 0, -3)
		}},
		{"expired records that are still in the table", "", func(d *fixture) {
			d.payForAMonth(29, 29)
			d.Lines = d.Lines[:2]
		}},
	})
}
