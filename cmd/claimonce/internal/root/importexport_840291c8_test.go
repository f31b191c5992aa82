package root_test

import (
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// These exports contain waits for the search, declines that a lookup confirms, and fallbacks.
const filesOf840291c8 = "../../../../tests/compat/840291c8/"

func TestImportReadsAnExportOf840291c8(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		wantTexts(t, h.importExport(readFile(t, filesOf840291c8+"export.jsonl"), exitOK), "imported: 8")
		for _, id := range []string{
			"found-late", "resent", "old-ordered-resent", "backup-completed", "keyed-backup-completed",
			"burst-during", "burst-after",
		} {
			h.wantState(dedupe.Key{Operation: "refunds", ID: id}, store.StateCompleted)
		}
		h.wantState(dedupe.Key{Operation: "refunds", ID: "confirmed"}, store.StateTerminated)
	})
}

func TestImportRefusesEachUnsafeRecordOfAnExportOf840291c8(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		wantTexts(t, h.importExport(readFile(t, filesOf840291c8+"export-unsafe.jsonl"), exitRejected),
			"key waiting-unpaid: an attempt may have paid",
			"key old-ordered-paid: an attempt may have paid",
			"key confirming-paid: an attempt may have paid",
			"key backup-lost-then-refused: an attempt may have paid",
			"key keyed-backup-unknown-paid: an attempt may have paid",
			"key backup-running-paid: the operation was running during the export",
			"24 problems")
	})
}
