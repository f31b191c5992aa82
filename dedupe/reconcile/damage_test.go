package reconcile_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// The scan finds an abandoned record, and the attention list finds an unknown one.
func TestDamagedRecordIsReportedOnceAndResolvedAfterItsRepair(t *testing.T) {
	t.Parallel()
	for _, state := range []store.State{store.StateInProgress, store.StateUnknown} {
		synctest.Test(t, func(t *testing.T) {
			var log strings.Builder
			records := memory.New()
			l := newLedger(t, records, marked)
			if state == store.StateUnknown {
				suspects(t, l, 1)
			} else {
				dies(t, l, 1, begins(t, newBank(), false))
			}
			setOwner(t, records, "")
			stop := running(t, newRunner(t, l, lookUp(newBank().lookUp), with(func(c *config) {
				c.ScanEvery = time.Hour
				c.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
			})))
			time.Sleep(6 * time.Hour)
			synctest.Wait()
			n := strings.Count(log.String(), "\n") // After the repair, the ledger logs what it finds.
			setOwner(t, records, "restored")
			time.Sleep(2 * time.Hour)
			stop()
			if n != 1 || strings.Count(log.String(), "must repair") != 1 {
				t.Errorf("%v: got %d warnings, want one that asks for a repair:\n%.300s", state, n, log.String())
			}
			if got := stateOf(t, l, 1); got != store.StateRetryable {
				t.Errorf("%v: got %v after the repair, want retryable", state, got)
			}
		})
	}
}

// setOwner changes the record as another program would.
func setOwner(t *testing.T, records *memory.Store, owner string) {
	t.Helper()
	rec, err := records.Load(t.Context(), keyOf(1))
	if err != nil {
		t.Fatal(err)
	}
	rec.Owner = owner
	if _, err := records.Swap(t.Context(), rec.Key, store.AtRevision(rec.Revision), rec); err != nil {
		t.Fatal(err)
	}
}
