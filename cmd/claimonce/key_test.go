package main

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/store"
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
			{"resolve " + lost + " --skip-steps --reason paid --audit-table trail --yes", 0, "done"},
			{"inspect " + lost + " --scan --audit-table trail", 0, "resolve  unknown → completed  by ann:  paid"},
			{"inspect " + lost + " --scan --audit-table trail --json", 0, `"history":[{`},
		} {
			if out := r.does(c.line, c.code); !strings.Contains(out, c.says) {
				t.Errorf("claimonce %s: got %q, want it to say %q", c.line, out, c.says)
			}
		}
	})
}

// A client chooses its key, so a pasted key may be the id or hash of somebody else's operation.
func TestAKeyCannotPoseAsAnotherOperation(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		r.leave("lost", true, errReset)
		victim := keyOf("lost")
		r.env["CLAIMONCE_OPERATION"], r.env["CLAIMONCE_TENANT"] = "refund", "evil"
		for _, id := range []string{victim.StoreID(), "hash:" + victim.Hash()} {
			r.does("inspect --scan "+id, exitNothing)
			r.leave(id, true, errReset)
			r.does("allow-retry -t acme --reason unpaid --yes "+id, exitUsage)
			r.wantSays("inspect -t acme --json --operation= "+id, `"id":"`+victim.StoreID())
			r.does("allow-retry -t acme --reason unpaid --yes "+keyOf(id).StoreID(), 0)
		}
		r.wantState(victim, store.StateUnknown)
		r.env["CLAIMONCE_OPERATION"] = "payout" // A default operation does not get in the way of a whole id.
		r.leave("done", false, nil)
		r.does("inspect -t acme "+keyOf("done").StoreID(), 0)
	})
}
