package root_test

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

const resolveWithResult = "resolve k -o refund -t acme --skip-steps --reason paid --yes --result - "

func TestResolveDecodesAResultOnlyIfItsTypeIsUTF8Text(t *testing.T) {
	const text = `{"id":"ré_1"}`
	marked, wide := byteOrderMark+text, inUTF16(binary.LittleEndian, text)
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, nil)
		for _, c := range []struct{ contentType, file, want string }{
			{"application/json", marked, text},
			{"application/json;~charset=utf-8", marked, text},
			{"Application/Problem+JSON", wide, text},
			{"", marked, text},
			{"text/plain", wide, text},
			{"application/xml;charset=UTF-8", marked, text},
			{"text/plain;charset=utf-16", wide, wide},
			{"application/octet-stream", wide, wide},
		} {
			h.input = c.file
			h.exec(resolveWithResult+"--content-type="+c.contentType, exitOK)
			got := h.wantState(keyOf("k"), store.StateCompleted).Result.Body
			basetest.WantEqual(t, c.contentType, string(got), c.want)
		}
	})
}

func TestAnUnreadableResultNeverReplacesAGoodOne(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, nil)
		before := h.wantState(keyOf("k"), store.StateCompleted).Revision
		for _, c := range []struct{ contentType, file, want string }{
			{"application/json;charset=utf-8", `{"id":`, "not valid JSON"},
			{"application/problem+json", "", "not valid JSON"},
			{"application/json", "\"M\xfcller\"", "not in UTF-8"},
			{"text/plain", "M\xfcller", "not in UTF-8"},
			{"application/json~charset=utf-8", `{}`, "--content-type"},
		} {
			h.input = c.file
			wantTexts(t, h.exec(resolveWithResult+"--content-type="+c.contentType, exitUsage), c.want)
		}
		basetest.WantEqual(t, "revision", h.wantState(keyOf("k"), store.StateCompleted).Revision, before)
	})
}

func TestResolveRefusesAResultThatItWouldDrop(t *testing.T) {
	largest := `"` + strings.Repeat("a", 256<<10-2) + `"`
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, errReset)
		h.input = largest + " "
		wantTexts(t, h.exec(resolveWithResult, exitFailed), "limit of 256 KiB", "omit --result")
		h.input = inUTF16(binary.LittleEndian, `"`+strings.Repeat("€", 100<<10)+`"`) // It is larger in UTF-8.
		wantTexts(t, h.exec(resolveWithResult, exitFailed), "cannot be stored (too_large)")
		h.wantState(keyOf("k"), store.StateUnknown)

		h.input = largest
		h.exec(resolveWithResult, exitOK)
		basetest.WantEqual(t, "size", len(h.wantState(keyOf("k"), store.StateCompleted).Result.Body), len(largest))
	})
}
