package root_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Log lines contain only the hash of a key, so the hash must be enough to find the operation and show its history.
func TestOperationCanBeFoundByItsKeyHash(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("lost", true, errReset)
		h.seed("done", false, nil)
		lost, done := "hash:"+keyOf("lost").Hash(), "hash:"+keyOf("done").Hash()
		for _, c := range []struct {
			line string
			code int
			says string
		}{
			{"inspect " + lost, 0, "lost"},
			{"inspect " + done, exitNotFound, "--scan"},
			{"inspect " + done + " --scan", 0, "done"},
			{"inspect -o refund " + keyOf("done").Hash(), exitNotFound, "use " + done},
			{"inspect hash:0 --scan", exitNotFound, "nothing is stored"},
			{"table create --audit-table trail", 0, "created"},
			{"resolve " + lost + " --skip-steps --reason paid --audit-table trail --yes", 0, "done"},
			{"inspect " + lost + " --scan --audit-table trail", 0, "resolve  unknown → completed  by ann:  paid"},
			{"inspect " + lost + " --scan --audit-table trail --json", 0, `"history":[{`},
		} {
			if out := h.exec(c.line, c.code); !strings.Contains(out, c.says) {
				t.Errorf("claimonce %s: got %q, want it to contain %q", c.line, out, c.says)
			}
		}
	})
}

// An operator who is told that a paid operation never ran may pay it by hand.
func TestWrongIDForAPaidOperationLeadsToItsRecord(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		key := dedupe.Key{Operation: "refund", ID: "order-17"}
		downstreamKey := h.refund(key.ID, "re_91", nil)
		hash := "hash:" + key.Hash()
		for arg, hint := range map[string]string{
			key.Hash():               "use " + hash,
			"key_hash=" + key.Hash(): "use " + hash,
			key.String():             "use " + hash,
			downstreamKey:            "inspect --scan",
			"re_91":                  "inspect --scan",
			"order-17 -t acme":       "tenant acme, operation refund, key order-17: ",
		} {
			for _, command := range []string{"inspect", "allow-retry --reason unpaid", "terminate --reason unpaid"} {
				wantTexts(t, h.exec(command+" -o refund "+arg, exitNotFound), "does not prove", hint)
			}
		}
		const terminateQueued = "terminate --queued --reason unpaid -o refund "
		h.wantText(terminateQueued+key.Hash(), "pass the message's real key")
		h.wantNoText(terminateQueued+key.Hash(), hash)
		h.wantNoText(terminateQueued+"order-18", "real key")
		h.wantText(terminateQueued+"re_91", "does not prove", "any other kind of id")
		wantTexts(t, h.exec("inspect re_91", exitUsage), "inspect --scan")

		h.env["CLAIMONCE_OPERATION"] = "payout"
		shortened := strings.ToUpper(strings.ReplaceAll(downstreamKey, "-", ""))[:16]
		for _, id := range []string{hash, key.Hash(), key.String(), downstreamKey, "REF/" + shortened, "re_91"} {
			h.wantText("inspect --scan "+id, key.ID, "It took effect")
		}
		wantTexts(t, h.exec("inspect --scan "+key.ID, exitRejected), "own key", key.ID+" -o refund")
		for _, args := range []string{"re_9", shortened[:15], "re_91 -t acme", "re_91 -o payout"} {
			wantTexts(t, h.exec("inspect --scan "+args, exitNotFound), "does not prove", "can pay without recording")
		}
		wantTexts(t, h.exec("inspect --scan -o payout "+hash, exitNotFound), "does not prove", "--operation")
	})
}

func TestScanNeverPicksOneOfSeveralMatches(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.runStep("refund", "order-1", "42", nil)
		h.runStep("payout", "order-2", "42", nil)
		wantTexts(t, h.exec("inspect 42 --scan", exitRejected), "order-1 -o refund", "order-2 -o payout")
		h.wantText("inspect 42 --scan -o payout", "42 matched a provider's id", "operation payout, key order-2")

		h.runStep("payout", "42", "43", nil)
		h.wantText("inspect 42 --scan -o payout --json", `"key":"42"`, "add --operation=")
		wantTexts(t, h.exec("inspect 42 --scan -o payout --operation=", exitRejected), "at least 3")
	})
}

func TestScanFindsReplacedDownstreamKeys(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		first := h.refund("order-1", "", dedupe.RetryWithNewKey(errReset))
		time.Sleep(time.Hour)
		second := h.refund("order-1", "re_1", nil)
		declined := h.refund("order-2", "", dedupe.Permanent(errReset))
		h.exec("allow-retry order-2 -o refund --reason reopened --yes", exitOK)
		orders := map[string]string{first: "order-1", second: "order-1", declined: "order-2"}
		basetest.WantEqual(t, "distinct keys", len(orders), 3)
		for key, order := range orders {
			h.wantText("inspect --scan "+key, order)
		}
	})
}

func TestRedriveReportsAKeyThatMatchesNoDeadLetter(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.down = true
		s.send("order-1")
		s.send("order-2")
		s.work(time.Minute)
		const redrive, note = "redrive " + onSQS, "a key matched nothing"
		hash := "hash:" + keyOf("order-2").Hash()
		h.wantText(redrive+" "+hash, note)
		h.wantText(redrive+" order-1 "+hash, "1 to redrive", note)
		h.wantNoText(redrive+" order-1", note)
	})
}

func TestRedriveSaysWhereToFindTheKeyOfADeadLetterWithoutATenant(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = func(c *consumer.Config) { c.Tenant = consumer.TenantAttribute(queue.DefaultTenantAttribute) }
		s.send("order-1")
		s.work(time.Minute)
		h.wantNoText("dead-letters "+onSQS, "order-1")
		h.wantText("redrive order-1 "+onSQS, "a key matched nothing", "its tenant is missing", "in a console")
	})
}

// Clients choose their own keys, so a key that an operator pastes could be the id or hash of someone else's operation.
func TestKeyCannotImpersonateAnotherOperation(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("lost", true, errReset)
		victim := keyOf("lost")
		h.env["CLAIMONCE_OPERATION"] = "refund"
		for _, id := range []string{victim.StoreID(), "hash:" + victim.Hash()} {
			h.exec("inspect -t evil --scan "+id, exitNotFound)
			h.seed(id, true, errReset)
			h.exec("allow-retry -t acme --reason unpaid --yes "+id, exitUsage)
			h.wantText("inspect -t acme --json --operation= "+id, `"id":"`+victim.StoreID())
			h.exec("allow-retry -t acme --reason unpaid --yes "+keyOf(id).StoreID(), 0)
		}
		h.wantState(victim, store.StateUnknown)
		h.env["CLAIMONCE_OPERATION"] = "payout" // A full id takes precedence over the default operation.
		h.seed("done", false, nil)
		h.exec("inspect -t acme "+keyOf("done").StoreID(), 0)
	})
}

func TestOnlyJSONShowsTheStoreID(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("lost", true, errReset)
		const key = " lost -o refund -t acme"
		id := keyOf("lost").StoreID()
		h.wantText("list", "TENANT  OPERATION  KEY ", "acme    refund     lost ")
		h.wantText("inspect"+key, "claimonce allow-retry"+key)
		h.wantText("allow-retry --reason unpaid"+key, "tenant acme, operation refund, key lost: unknown")
		h.exec("terminate --reason unpaid"+key, exitRejected)
		for line := range strings.Lines(h.log.String()) {
			if strings.Contains(line, id) {
				t.Errorf("text output contains the store id: %s", line)
			}
		}
		h.wantText("list --json", `"id":"`+id+`"`)
	})
}

func TestAPrintedCommandFindsItsOwnRecord(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_OPERATION"] = "payout"
		victim := keyOf("lost")
		ids := []string{victim.ID, "-x", "--yes", "50% off", victim.StoreID(), "hash:" + victim.Hash()}
		for _, id := range ids {
			h.seed(id, true, errReset)
		}
		for _, id := range ids {
			args, err := shellArgs(new(cli.Terminal).InspectCommand(keyOf(id)) + " --json")
			basetest.Must(t, err)
			code, out, errs := h.runArgs(t.Context(), args)
			if code != exitOK || !strings.Contains(out, `"key":"`+id+`"`) {
				t.Errorf("%q: got exit %d and %s%s, want the record of %q", args, code, out, errs, id)
			}
		}
	})
}
