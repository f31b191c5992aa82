package root_test

import (
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// Unlike those of version 0.1, these exports contain each record's history.
const abad6f63Files = "../../../../tests/compat/abad6f63/"

func TestImportReadsAnExportOfAbad6f63(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.importExport(readFile(t, abad6f63Files+"export.jsonl"), exitOK)
		for id, state := range map[string]store.State{
			"found": store.StateCompleted, "retried": store.StateCompleted,
			"declined": store.StateTerminated, "terminated": store.StateTerminated,
		} {
			h.wantState(dedupe.Key{Operation: "refunds", ID: id}, state)
		}
	})
}

func TestImportRefusesEachUnsafeRecordOfAnExportOfAbad6f63(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		wantTexts(t, h.importExport(readFile(t, abad6f63Files+"export-unsafe.jsonl"), exitRejected),
			"key unknown-paid: an attempt may have paid",
			"key unknown-unpaid: an attempt may have paid",
			"key exhausted: the new version would repeat a step that has taken effect",
			"key waiting: the new version would repeat a step that has taken effect",
			"4 problems")
	})
}
