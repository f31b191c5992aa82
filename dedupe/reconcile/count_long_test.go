//go:build long

package reconcile_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
)

// Nearly all listed records belong to another operation, and must not hide the few of this one.
// docs/costs.md quotes these numbers.
func TestCountingAHundredThousandListedRecordsIsCheap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const listed, own, processes, minutes = 100_000, 1000, 10, 8
		open, server := newTable(t)
		table, at := open(), time.Now().UTC().Add(-time.Hour)
		for i := range listed {
			key := dedupe.Key{Operation: "mail", ID: fmt.Sprintf("%026d", i)}
			if i < own {
				key.Operation = "pay"
			}
			rec := store.Record{
				Schema: store.SchemaVersion, Key: key, Revision: "r", Fingerprint: "v1:same", Mode: store.Rerun,
				AttentionAt: at,
			}
			exhausted(&rec)
			if _, err := table.Swap(t.Context(), key, store.AbsentAt(at), rec); err != nil {
				t.Fatal(err)
			}
			server.ResetCalls()
		}
		var all []*runner
		for range processes {
			r := newRunner(t, newLedger(t, open(), marked), marked,
				with(func(c *config) { c.ScanEvery = reconcile.NeverScan }))
			defer running(t, r)()
			all = append(all, r)
		}
		time.Sleep(3 * time.Minute)
		before := server.Usage("claimonce")
		server.ResetCalls()
		time.Sleep(minutes * time.Minute)
		calls, units := server.Count("")/minutes, (server.Usage("claimonce").Read-before.Read)/minutes
		t.Logf("%d calls and %.0f read units a minute", calls, units)
		if calls > 80 || units > 350 {
			t.Errorf("got %d calls and %.0f read units a minute, want at most 80 and 350", calls, units)
		}
		for _, r := range all {
			if b := r.Backlog(); !b.Fresh() || b.People != own {
				t.Errorf("got %+v, want a fresh count of %d for people", b, own)
			}
		}
	})
}
