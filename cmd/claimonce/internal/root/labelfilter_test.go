package root_test

import (
	"context"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
)

func (h *harness) runWithLabels(id string, labels map[string]string, err error) {
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), keyOf(id), []byte(`{}`), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (string, error) { return "", err }, dedupe.Labels(labels))
}

func TestEraseReportsARecordWhoseLabelWasCut(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		padding := strings.Repeat("x", 300)
		h.runWithLabels("cut", map[string]string{"seller": erika + padding}, nil)
		h.runWithLabels("stranger", map[string]string{"seller": "Schmidt" + padding}, nil)
		h.runWithLabels("intact", map[string]string{"seller": erika, "note": padding}, nil)
		wantTexts(t, h.exec(eraseErika+" --yes", exitOK), "1 to erase", "0 to skip")

		long := "erase --reason ticket --yes --label seller=" + erika + padding
		wantTexts(t, h.exec(long, exitRejected), " cut  completed  its labels were cut", "0 to erase", "1 to skip")
		wantTexts(t, h.exec("list --label seller="+erika+padding, exitOK), " cut ")
		h.exec("erase cut -o refund -t acme --reason ticket --yes", exitOK)
		h.exec(long, exitNotFound)

		h.runWithLabels("dropped", map[string]string{"seller": erika + padding, padding: "a"}, nil)
		wantTexts(t, h.exec("erase --reason ticket --yes --label "+padding+"=a", exitRejected), "dropped")
	})
}

func TestListFindsOperationsByLabelInAnyState(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.runWithLabels("paid", map[string]string{"seller": "s-42", "shop": "a"}, nil)
		h.runWithLabels("lost", map[string]string{"seller": "s-42", "shop": "b"}, errReset)
		h.runWithLabels("other", map[string]string{"seller": "s-421"}, errReset)
		for flags, want := range map[string]string{
			"":                 "paid lost",
			" --label shop=a":  "paid",
			" --state unknown": "lost",
			" -t globex":       "",
			" --older-than 1h": "",
		} {
			out := h.exec("list --label seller=s-42"+flags, exitOK)
			for _, id := range []string{"paid", "lost", "other"} {
				if got := strings.Contains(out, "  "+id+" "); got != strings.Contains(want, id) {
					t.Errorf("%q: got %s, want the keys %q", flags, out, want)
				}
			}
		}
		wantTexts(t, h.exec("list --label seller=s-42 --limit 1", exitOK), "raise --limit")
		wantTexts(t, h.exec("list --label seller=", exitUsage), "a name and a value")
	})
}
