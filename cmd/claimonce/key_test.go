package main

import (
	"strings"
	"testing"
)

// A log line has only the hash of a key: with that alone its operation is found, and its history shown.
func TestAnOperationIsFoundByTheHashInALog(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("lost", true, errReset)
		r.leave("done", false, nil)
		lost, done := "hash:"+keyOf("lost").Hash(), "hash:"+keyOf("done").Hash()
		for _, c := range []struct {
			line string
			code int
			says string
		}{
			{"inspect " + lost, 0, "lost"},
			{"inspect " + done, exitNothing, "--scan"},
			{"inspect " + done + " --scan", 0, "done"},
			{"inspect hash:0 --scan", exitNothing, "nothing is stored"},
			{"table create --audit-table trail", 0, "created"},
			{"resolve " + lost + " --reason paid --audit-table trail --yes", 0, "done"},
			{"inspect " + lost + " --scan --audit-table trail", 0, "resolve  unknown → completed  by ann:  paid"},
			{"inspect " + lost + " --scan --audit-table trail --json", 0, `"history":[{`},
		} {
			if out := r.does(c.line, c.code); !strings.Contains(out, c.says) {
				t.Errorf("claimonce %s: got %q, want it to say %q", c.line, out, c.says)
			}
		}
	})
}
