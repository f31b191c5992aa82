package root_test

import (
	"strings"
	"testing"
)

func TestPostgresPasswordAfterAnEmptyUserIsRejected(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_POSTGRES"] = "host=127.0.0.1 port=1 user= password=secret"
		if out := h.exec("list", exitUsage); strings.Contains(out, "cret") || !strings.Contains(out, "a value") {
			t.Errorf("got %q, want advice on the empty setting and no password", out)
		}
	})
}
