package root_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/store"
)

// In a handover, the old version may write the export that the new version imports.
const version01Files = "../../../../tests/compat/v0.1/"

func TestImportReadsAVersion01Export(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		wantTexts(t, h.importExport(readFile(t, version01Files+"export.jsonl"), exitOK),
			"9 to import as completed, 4 as terminated, and 3 unfinished")
		for state, ids := range map[store.State][]string{
			store.StateCompleted: {
				"-V1StGXR8", "=1;@2", `eu,"17"a`, "größe", "0:7:refundsorder-1",
				"enqueued", "sent", "imported", "kept-longer",
			},
			store.StateTerminated: {"failed", "declined", "partial", "terminated"},
			store.StateAbsent:     {"retryable", "exhausted", "allowed"},
		} {
			for _, id := range ids {
				h.wantState(renamedKey(id), state)
			}
		}
		oldExpiry := time.Date(2027, time.April, 5, 13, 46, 45, 0, time.UTC)
		if got := h.wantState(renamedKey("kept-longer"), store.StateCompleted).ExpiresAt; got.Before(oldExpiry) {
			t.Errorf("got the expiry %s, want %s or later", got, oldExpiry)
		}
	})
}

func TestImportRefusesEachUnsafeRecordOfAVersion01Export(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		wantTexts(t, h.importExport(readFile(t, version01Files+"export-unsafe.jsonl"), exitRejected),
			"key unknown: an attempt may have paid",
			"key retrying: an attempt may have paid",
			"key running: the operation was running during the export",
			"key partial: the new version would repeat a step that has taken effect",
			"key declined: the new version would repeat a step that was declined",
			"key rejected: the handler may have paid outside its step",
			"key stopped: the operation was terminated, but its last request may still pay",
			"key unsent: the operation has unsent outbox messages",
			"8 problems")
	})
}
