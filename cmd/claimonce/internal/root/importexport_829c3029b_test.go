package root_test

import (
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// Both exports contain needs_operator. Import refuses a member that it does not know, so it must keep accepting that.
const filesOf829c3029b = "../../../../tests/compat/829c3029b/"

func TestImportReadsAnExportOf829c3029b(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		wantTexts(t, h.importExport(readFile(t, filesOf829c3029b+"export.jsonl"), exitOK), "imported: 1")
		h.wantState(dedupe.Key{Operation: "refunds", ID: "completed"}, store.StateCompleted)
		h.wantState(dedupe.Key{Operation: "refunds", ID: "exhausted"}, store.StateAbsent)
	})
}

func TestImportRefusesEachUnsafeRecordOfAnExportOf829c3029b(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		out := h.importExport(readFile(t, filesOf829c3029b+"export-unsafe.jsonl"), exitRejected)
		for _, id := range []string{
			"waiting-paid", "waiting-unpaid", "ordered-paid", "ordered-unpaid", "unsearched-paid",
			"proposed", "rejected", "withdrawn",
		} {
			wantTexts(t, out, "key "+id+": an attempt may have paid")
		}
		wantTexts(t, out, "8 problems")
	})
}
