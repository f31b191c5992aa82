package compare_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store"
)

const batchID = "batch_7"

// refundInBatch makes refunds, named 0, 1 and so on, whose steps and statement lines all have the same ID.
func (d *fixture) refundInBatch(refunds int) {
	for n := range refunds {
		d.refund(fmt.Sprint(n), func(ctx context.Context, key string) (string, error) {
			_, err := d.book(ctx, key)
			d.Lines[n].ID = batchID
			return batchID, err
		})
	}
}

func TestLinesOfABatchAreMatchedByKey(t *testing.T) {
	t.Parallel()
	const unattributed = "the id of a whole batch"
	inBatch := func(change func(d *fixture)) func(d *fixture) {
		return func(d *fixture) {
			d.refundInBatch(22)
			change(d)
		}
	}
	runScenarios(t, []scenario{
		{"all are paid", "", inBatch(func(*fixture) {})},
		{"one is absent", "missing 0 pay", inBatch(func(d *fixture) { d.Lines = d.Lines[1:] })},
		{"one is declined", "returned 0 pay batch_7", inBatch(func(d *fixture) {
			d.Lines[0].Status = compare.LineDeclined
		})},
		{"one has no key", "", inBatch(func(d *fixture) {
			d.gap = unattributed
			d.Lines[0].Reference = ""
		})},
		{"one has another system's key", "", inBatch(func(d *fixture) {
			d.gap = unattributed
			d.Lines[0].Reference = "0b0e8f2c-1111-4222-8333-444455556666"
		})},
		{"none has a key", "", inBatch(func(d *fixture) {
			d.gap = unattributed
			d.respell(func(string) string { return "" })
		})},
		{"a decline names only the batch", "", inBatch(func(d *fixture) {
			d.gap = unattributed
			decline := compare.StatementLine{Reference: "Rejected " + batchID, Status: compare.LineDeclined}
			d.Lines = append(d.Lines, decline)
		})},
		{"one is declined in a small batch", "returned 0 pay batch_7", func(d *fixture) {
			d.refundInBatch(3)
			d.Lines[0].Status = compare.LineDeclined
		}},
		{"many exports of one payment are no batch", "", func(d *fixture) {
			d.refund("a", d.book)
			d.Lines = nil
			for n := range 30 {
				d.Lines = append(d.Lines, compare.StatementLine{File: fmt.Sprint(n), ID: "re_1"})
			}
		}},
	})
}

func TestFindPaidIsInconclusiveIfAReturnNamesOnlyTheBatch(t *testing.T) {
	t.Parallel()
	ops, lines := paidRefunds(30, sharedID)
	lines = append(lines, compare.StatementLine{ID: batchID, Status: compare.LineReturned})
	if got, err := compare.FindPaid(ops, lines); err == nil {
		t.Errorf("got %+v, want an error", got)
	}
}

func sharedID(int) string { return batchID }

func paidRefunds(count int, id func(n int) string) (ops []compare.RequestedOperation, lines []compare.StatementLine) {
	for n := range count {
		key := dedupe.Key{Operation: "refund", ID: fmt.Sprint(n)}
		ops = append(ops, compare.RequestedOperation{Key: key, Steps: []string{"pay"}})
		reference := store.Record{Key: key}.DownstreamKey("pay", 0)
		lines = append(lines, compare.StatementLine{Number: n, Reference: reference, ID: id(n)})
	}
	return ops, lines
}

func bytesAllocatedBy(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Allocated bytes stand in for work, because a lookup allocates its result, and comparing uppercase IDs allocates too.
// This test measures the whole heap, so it must not run in parallel.
func TestWorkGrowsLinearlyWithTheStatement(t *testing.T) {
	findPaid := func(ops []compare.RequestedOperation, lines []compare.StatementLine) uint64 {
		return bytesAllocatedBy(func() { must(compare.FindPaid(ops, lines)) })
	}
	oneKey := func(count int, statuses ...compare.LineStatus) uint64 {
		ops, lines := paidRefunds(count, func(n int) string { return fmt.Sprint("RE_", n) })
		for n := range lines {
			lines[n].Reference = lines[0].Reference
			lines[n].Status = statuses[n%len(statuses)]
		}
		return findPaid(ops[:1], lines)
	}
	for name, work := range map[string]func(lines int) uint64{
		"one id":                 func(n int) uint64 { return findPaid(paidRefunds(n, sharedID)) },
		"one key":                func(n int) uint64 { return oneKey(n, compare.LinePaid) },
		"one key, with declines": func(n int) uint64 { return oneKey(n, compare.LinePaid, compare.LineDeclined) },
		"one id in the records too": func(n int) (work uint64) {
			withFixture(t, func(d *fixture) {
				d.refundInBatch(n)
				time.Sleep(24 * time.Hour)
				work = bytesAllocatedBy(func() { must(compare.Run(d.t.Context(), d.client.Dedupe, d.Statement)) })
			})
			return work
		},
	} {
		if small, large := work(100), work(1000); large > 20*small {
			t.Errorf("%s: got %d bytes for 100 lines and %d for 1,000, want linear growth", name, small, large)
		}
	}
}
