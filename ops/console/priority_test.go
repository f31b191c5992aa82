package console_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
)

// addOlder adds exhausted operations that have waited longer than the unknown refund.
func addOlder(w *world, n int) {
	for i := range n {
		w.Edit("order-17", func(r *store.Record) {
			exhausted(r)
			r.Key.ID, r.AttentionAt = strconv.Itoa(i), r.AttentionAt.Add(-time.Hour)
		})
	}
}

func TestAnUnknownOutcomeComesBeforeAnyNumberOfOlderRecords(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		addOlder(w, 300)
		w.Store.Loads.Store(0)
		w.Open("").Has("301 operations are waiting", "<h2>Unknown", "order-17", "Retryable, attempts exhausted")
		consoletest.Equal(t, "loads", w.Store.Loads.Load(), 100)
		wantUntouched(t, w)
	})
}

func TestAnAttentionListTooLongToReadDoesNotHideAnUnknownOutcome(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		addOlder(w, 3000)
		w.Store.ListTime = 2 * time.Second // Reading all pages would outlast the request.
		w.Open("").Has("At least", "may be missing", "<h2>Unknown", "order-17")
	})
}

func TestAPartlyReadAttentionListIsNoAllClear(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", exhausted)
		w.Store.ListTime = 6 * time.Second
		w.Open("").Has("Cannot tell what needs you").Lacks("list is empty")
	})
}
