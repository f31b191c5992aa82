package root_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
)

func TestExportWithResultsHasSearchableOutboxMessages(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		_, _ = h.paySeller(h.sendingClient(nil, nil), "paid", erika, nil)
		for _, format := range []string{"jsonl", "csv"} {
			if text, _ := h.export("", "plain."+format); strings.Contains(text, "Dear") {
				t.Errorf("got a message without --result:\n%s", text)
			}
			text, _ := h.export("--result", "full."+format)
			wantTexts(t, text, "Dear "+erika, "notify")
		}
		text, _ := h.export(wholeOperation+" --result", "handover.jsonl")
		h.importExport(text, exitOK)

		h.exec(eraseErika+" --yes", exitOK)
		text, _ = h.export(wholeOperation+" --result", "erased.jsonl")
		if strings.Contains(text, erika) || !strings.Contains(text, `"omitted":"erased"`) {
			t.Errorf("got %s, want an erased record", text)
		}
		h.importExport(text, exitOK)
	})
}

func TestExportKeepsAnEncryptedMessageInItsStoredForm(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		storage := dedupetest.NewResultStorage(t, results.Config{Codec: dedupetest.XORCodec{}})
		_, _ = h.paySeller(h.sendingClient(nil, storage), "paid", erika, nil)
		text, _ := h.export("--result", "all.jsonl")
		wantTexts(t, text, `"attributes":{"Name":"`+erika+`"},"omitted":"sealed_or_corrupt","stored":{"body":"`)
	})
}
