package root_test

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/store"
)

const oneRecordExport = `{"id":"0:6:refundold","operation":"refund","tenant":"acme","key":"größe",` +
	`"state":"completed","ended_at":"2000-01-01T00:00:00Z"}` + "\n" + `{"total_records":1}` + "\n"

func TestImportReadsAnExportThatAnEditorHasSaved(t *testing.T) {
	for _, text := range []string{
		byteOrderMark + oneRecordExport,
		inUTF16(binary.LittleEndian, strings.ReplaceAll(oneRecordExport, "\n", "\r\n")),
		strings.ReplaceAll(oneRecordExport, ",", ",\n  "),
	} {
		withCLI(t, func(_ *testing.T, h *harness) {
			h.importExport(text, exitOK)
			h.wantState(renamedKey("größe"), store.StateCompleted)
		})
	}
}

func TestImportNamesWhatItCannotReadInAnExport(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for _, c := range []struct{ old, edited, want string }{
			{`"tenant"`, `"tennant"`, `record 1: json: unknown field "tennant"`},
			{`"key"`, `"steps":[{"stat":"declined"}],"key"`, `unknown field "stat"`},
			{`{"id"`, `{"tenant":"new","id"`, `record 1: the member "tenant" appears twice`},
			{`{"id"`, `{"Key":"new","id"`, `the member "key" appears twice`},
			{"größe", "gr\xf6\xdfe", "record 1: the text is not in UTF-8; convert it"},
			{oneRecordExport, inUTF16(binary.LittleEndian, oneRecordExport)[2:], "UTF-16 with a byte order mark"},
			{oneRecordExport, `[{"id":"0:6:refundold"}]`, "one JSON object per line"},
		} {
			wantTexts(t, h.importExport(strings.Replace(oneRecordExport, c.old, c.edited, 1), exitFailed), c.want)
		}
	})
}
