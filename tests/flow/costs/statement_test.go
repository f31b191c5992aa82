package costs_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store"
)

const (
	million   = 1_000_000
	sampled   = 400
	maxMemory = 500 << 20
)

func refundKey(n int) dedupe.Key {
	return dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprintf("01JH%022d", n)}
}

func refundID(n int) string { return fmt.Sprintf("re_%024d", n) }

// A sample holds a record and a cost measurement obtained by running refunds through the real store.
type sample struct {
	record    store.Record
	readUnits float64 // extrapolated cost of comparing a million such records
}

// takeSample runs labeled refunds through the DynamoDB store and measures the cost of comparing them with a statement.
func takeSample(tb testing.TB) sample {
	tb.Helper()
	h := newHarness(tb)
	for n := range sampled {
		_, err := dedupe.Do(tb.Context(), h.client, refundKey(n), []byte(`{}`), h.recovery,
			func(ctx context.Context, op *dedupe.Operation) (string, error) {
				return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
					return refundID(n), nil
				})
			}, dedupe.Labels(map[string]string{"amount": "12.00 EUR", "customer": "cus_0123456789"}))
		if err != nil {
			tb.Fatal(err)
		}
	}
	spent := h.costOf(func() { compareRefunds(tb, h.client, sampled) })
	if spent.write > 0 {
		tb.Errorf("the comparison consumed %g write units, want none", spent.write)
	}
	rec, err := engine.FromClient(h.client).Load(tb.Context(), refundKey(0))
	if err != nil {
		tb.Fatal(err)
	}
	return sample{rec, spent.read * million / sampled}
}

// compareRefunds generates a CSV statement with the given number of refunds and compares it with the records. The
// statement shows the last refund as paid twice.
func compareRefunds(tb testing.TB, client *dedupe.Client, refunds int) {
	tb.Helper()
	file, export := io.Pipe()
	go func() {
		w := bufio.NewWriter(export)
		fmt.Fprintln(w, "id,created,amount,currency,reference")
		for n := range refunds + 1 {
			key := store.Record{Key: refundKey(min(n, refunds-1))}.DownstreamKey("refund", 0)
			fmt.Fprintf(w, "%s,2026-06-01 12:00:00,-12.00,EUR,%s\n", refundID(n), key)
		}
		export.CloseWithError(w.Flush())
	}()
	lines, err := compare.ReadStatement("export", file, compare.StatementColumns{
		Reference: "reference", ID: "id", Statuses: map[string]compare.LineStatus{"amount=negative": compare.LinePaid},
	})
	if err != nil {
		tb.Fatal(err)
	}
	adminClient := admin.Client{Dedupe: client}
	statement := compare.Statement{Scope: compare.Scope{Operation: "refund"}, Lines: lines, ScanRate: math.Inf(1)}
	found, err := compare.Run(tb.Context(), adminClient.Dedupe, statement)
	// The statement has no period, so the comparison must keep every step that has no matching line. This is the worst
	// case for memory use.
	if !errors.Is(err, compare.ErrInconclusive) || found.Matched != refunds-1 || len(found.Discrepancies) != 1 {
		tb.Fatalf("got %d matches, %d discrepancies and error %v; want all but one refund to match",
			found.Matched, len(found.Discrepancies), err)
	}
}

// syntheticStore is a fake store that lists a million refunds, with timestamps two seconds apart. It builds each page
// on demand instead of holding the records in memory.
type syntheticStore struct {
	store.Store

	like store.Record
}

func (g syntheticStore) Describe() store.Capabilities { return store.Capabilities{List: g.List} }

func (g syntheticStore) List(_ context.Context, q store.Query) (store.Page, error) {
	const pageSize = 2000 // roughly the number of records in a DynamoDB page
	first, _ := strconv.Atoi(q.Cursor)
	page := store.Page{Scanned: pageSize}
	for n := first; n < first+pageSize; n++ {
		rec := g.like.Clone()
		rec.Key = refundKey(n)
		rec.EndedAt = rec.EndedAt.Add(time.Duration(n-million) * 2 * time.Second)
		rec.Steps[0].StartedAt = rec.EndedAt.Add(-time.Second)
		rec.Steps[0].ProviderID = refundID(n)
		page.Records = append(page.Records, rec)
	}
	if first+pageSize < million {
		page.NextCursor = strconv.Itoa(first + pageSize)
	}
	return page, nil
}

// BenchmarkCompareAMillion fails if the process uses more than 500 MiB. A daily statement is as demanding as a monthly
// one, because without a period, every record that has no matching line stays in memory until the scan finishes.
func BenchmarkCompareAMillion(b *testing.B) {
	s := takeSample(b)
	client, err := dedupe.NewClient(syntheticStore{like: s.record}, dedupe.Config{})
	if err != nil {
		b.Fatal(err)
	}
	for _, lines := range []int{million / 30, million} {
		b.Run(fmt.Sprint(lines, "-lines"), func(b *testing.B) {
			for b.Loop() {
				compareRefunds(b, client, lines)
			}
			var memory runtime.MemStats
			runtime.ReadMemStats(&memory) // Sys never decreases, so it is an upper bound on the process's peak usage.
			b.ReportMetric(float64(memory.Sys>>20), "MiB")
			b.ReportMetric(s.readUnits, "read-units")
			if memory.Sys > maxMemory {
				b.Errorf("got %d MiB, want at most %d", memory.Sys>>20, maxMemory>>20)
			}
		})
	}
}

func TestComparisonCostMatchesTheGuide(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	page, err := os.ReadFile("../../../docs/reconciliation.md")
	if err != nil {
		t.Fatal(err)
	}
	const round = 10_000
	want := fmt.Sprintf("about %.0f0,000 read units", takeSample(t).readUnits/round)
	if !strings.Contains(string(page), want) {
		t.Errorf("docs/reconciliation.md does not contain %q", want)
	}
}
