package compare_test

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store"
)

func TestResultDoesNotDependOnRecordOrder(t *testing.T) {
	t.Parallel()
	runScenarios(t, []scenario{
		{
			"one line with the keys of two failed attempts", "unexpected a pay re_1; unexpected b pay re_1",
			func(d *fixture) {
				d.Steps = []string{"pay"}
				d.refund("a", d.booksAnd(dedupe.NotCommitted(errLost)))
				d.refund("b", d.booksAnd(dedupe.NotCommitted(errLost)))
				d.Lines[0].Reference += " / " + d.Lines[1].Reference
				d.Lines = d.Lines[:1]
			},
		},
		{"two records with the id of a line whose key is unknown", "missing b pay", func(d *fixture) {
			d.refund("a", returns("re_1", nil))
			d.refund("b", returns("re_1", nil))
			d.Lines = []compare.StatementLine{{
				Reference: store.Record{Key: d.key("c")}.DownstreamKey("pay", 0), ID: "re_1",
			}}
		}},
	})
}

// paddedStore is a store that lists its real records followed by pages of synthetic failed refunds that have no steps.
type paddedStore struct {
	store.Store

	pages int
}

func (p paddedStore) Describe() store.Capabilities { return store.Capabilities{List: p.list} }

func (p paddedStore) list(ctx context.Context, q store.Query) (page store.Page, err error) {
	n, _ := strconv.Atoi(q.Cursor)
	if n == 0 {
		page, err = p.Store.Describe().List(ctx, q)
	}
	for i := range 1000 {
		key := store.Key{Operation: "refund", ID: fmt.Sprint(n, "-", i)}
		page.Records = append(page.Records, store.Record{Key: key, State: store.StateFailed})
	}
	if n+1 < p.pages {
		page.NextCursor = strconv.Itoa(n + 1)
	}
	return page, err
}

// compareAmongFailures checks that a comparison finds two discrepancies among thousands*1000 unrelated failed records.
func (d *fixture) compareAmongFailures(thousands int) {
	d.refund("a", d.booksAnd(dedupe.NotCommitted(errLost)))
	d.deliver("b", step{"pay", returns("re_9", nil)}, step{"hold", returns("", errLost)})
	d.use(paddedStore{engine.FromClient(d.client.Dedupe).Store(), thousands})
	time.Sleep(24 * time.Hour)
	found := must(compare.Run(d.t.Context(), d.client.Dedupe, d.Statement))
	if got, want := summarize(found.Discrepancies), "unexpected a pay re_1; missing b pay"; got != want {
		d.t.Errorf("got %q, want %q", got, want)
	}
}

// This test measures the whole heap, so it must not run in parallel.
func TestCompareMemoryDoesNotGrowWithTableSize(t *testing.T) {
	basetest.SkipIfShort(t)
	withFixture(t, func(d *fixture) {
		var heaps []int64
		d.Progress = func(p compare.ScanProgress) {
			if thousands := p.Scanned / 1000; thousands == 50 || thousands == 250 {
				var memory runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&memory)
				heaps = append(heaps, int64(memory.HeapAlloc))
			}
		}
		d.compareAmongFailures(250)
		if growth := heaps[1] - heaps[0]; growth > 4<<20 {
			d.t.Errorf("200,000 more records took %d more bytes", growth)
		}
	})
}

func TestCompareWorksWithoutATemporaryDirectory(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "absent"))
	withFixture(t, func(d *fixture) { d.compareAmongFailures(21) })
}
