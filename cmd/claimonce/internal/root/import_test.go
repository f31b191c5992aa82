package root_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// runScript runs each of the follow-up commands printed by import.
func (h *harness) runScript(script string) {
	h.t.Helper()
	for line := range strings.Lines(script) {
		args, err := shellArgs(strings.TrimSpace(line))
		if err != nil {
			h.t.Fatal(err)
		}
		if code, _, errs := h.runArgs(h.t.Context(), args); code != exitOK {
			h.t.Fatalf("%s: exit %d\n%s", line, code, errs)
		}
	}
}

func TestImportRecordsNewKeysAndReportsUnfinishedOnes(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("done", true, nil)
		h.seed("unknown", true, errReset)
		h.seed("waiting", true, dedupe.NotCommitted(errReset))
		h.seed("declined", true, dedupe.Permanent(errReset))
		h.input = "done\nlost\nunknown\nwaiting\ndeclined\n"
		const line = "import -o refund -t acme --reason ann's~restore -"
		before := h.snapshot()
		h.exec(line, exitRejected)
		h.exec(line+" --json", exitRejected)
		if h.snapshot() != before {
			t.Error("the preview modified the table")
		}
		code, script, _ := h.run(line + " --yes")
		basetest.WantEqual(t, "exit code", code, exitRejected)
		h.runScript(script)
		h.exec(line+" --yes", exitOK)
		h.exec("inspect lost -o refund -t acme", exitOK)
		h.golden("import")

		for id := range strings.FieldsSeq(h.input) {
			rec := h.wantState(keyOf(id), store.StateCompleted)
			basetest.WantEqual(t, id+" is imported", rec.Imported, id == "lost")
		}
		if kept := time.Until(h.wantState(keyOf("lost"), store.StateCompleted).ExpiresAt); kept < 29*24*time.Hour {
			t.Errorf("the record is kept for %v, want 29 days", kept)
		}
	})
}

// A list without the columns tenant and key has no header, so a column's name becomes its first key.
func TestImportPreviewShowsTheFirstAndLastNewKeys(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("done", true, nil)
		h.input = "refund_id\n19\n17\n18\ndone\n"
		wantTexts(t, h.exec("import -o refund -t acme --reason paid -", exitOK),
			`The first new key is "refund_id"`, `The last new key is "18".`)
	})
}

func TestImportAsTerminatedCoversAllKeysExceptCompletedOnes(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("done", true, nil)
		h.seed("unknown", true, errReset)
		h.seed("waiting", true, dedupe.NotCommitted(errReset))
		h.seed("declined", true, dedupe.Permanent(errReset))
		h.input = "done\nlost\nunknown\nwaiting\ndeclined\n"
		const line = "import -o refund -t acme --terminated --reason declined -"
		h.exec(line, exitRejected)
		h.exec("terminate unknown -o refund -t acme --verified --reason not~booked --yes", exitOK)
		_, script, _ := h.run(line + " --yes")
		h.runScript(script)
		h.exec(line, exitOK)
		h.exec("inspect lost -o refund -t acme", exitOK)
		h.golden("import-failed")
		h.wantState(keyOf("done"), store.StateCompleted)
		for _, id := range []string{"lost", "unknown", "waiting", "declined"} {
			h.wantState(keyOf(id), store.StateTerminated)
		}
	})
}

// After a restore, dead letters are older than the imported records, but that must not make them eligible for a
// redrive.
func TestRedriveSkipsDeadLetterLaterImportedAsTerminated(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.put(s.queue+"-dlq", "1", deadletter.AttributeReason, deadletter.Permanent,
			deadletter.AttributeIdentity, `{"operation":"refund","tenant":"acme","key":"order-1"}`)
		h.input = "order-1\n"
		h.exec("import -o refund -t acme --terminated --reason declined --yes -", exitOK)
		out := h.exec("redrive -o refund --queue refunds --yes", exitRejected)
		if want := "it is terminated (declined)"; !strings.Contains(out, want) {
			t.Errorf("got %q, want %q", out, want)
		}
		basetest.WantEqual(t, "dead letters", s.dlqDepth(), 1)
		h.wantState(keyOf("order-1"), store.StateTerminated)
	})
}

func TestAKeyImportedAsTerminatedRunsOnlyAfterAnOperatorAllowsIt(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		h.input = "order-1\n"
		h.exec("import -o refund -t acme --terminated --reason declined --yes -", exitOK)
		s.send("order-1")
		s.work(time.Minute)
		h.exec("redrive -o refund --queue refunds --yes", exitRejected)
		s.work(time.Minute)
		basetest.WantEqual(t, "runs", s.runs["order-1"], 0)
		basetest.WantEqual(t, "dead letters", s.dlqDepth(), 1)

		h.exec("allow-retry order-1 -o refund -t acme --reason owed --yes"+h.revFlag("order-1"), exitOK)
		h.exec("redrive -o refund --queue refunds --yes", exitOK)
		s.work(time.Minute)
		basetest.WantEqual(t, "runs", s.runs["order-1"], 1)
		basetest.WantEqual(t, "imported", h.wantState(keyOf("order-1"), store.StateCompleted).Imported, false)
	})
}

func TestImportAsPaidOverridesEarlierImportAsTerminated(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		h.input = "order-1\n"
		const line = "import -o refund -t acme --reason restored --yes -"
		h.exec(line+" --terminated", exitOK)
		_, script, _ := h.run(line)
		h.runScript(script)
		h.exec(line, exitOK)
		s.send("order-1")
		s.work(time.Minute)
		basetest.WantEqual(t, "runs and dead letters", s.runs["order-1"]+s.dlqDepth(), 0)
	})
}

func TestImportRejectsInvalidFlagsAndKeyLists(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		before := h.snapshot()
		for _, c := range []struct {
			flags, list, says string
			code              int
		}{
			{"--reason x", "a\n", "--operation", exitUsage},
			{"-o refund", "a\n", "--reason", exitUsage},
			{"-o refund --reason x --window 7d", "a\n", "29d", exitUsage},
			{"-o refund --reason x", "\n", "has no keys", exitUsage},
			{"-o refund --reason x", "", "nothing was paid, there is nothing to import", exitUsage},
			{"-o refund --reason x", "tenant,key,steps\nacme,a,pay\n", "compare --keys", exitUsage},
			{"-o refund --reason x", "a\nacme,b\n", "line 2", exitFailed},
			{"-o refund --reason x -t acme", "tenant,key\nacme,a\nother,b\n", "line 3", exitFailed},
		} {
			h.input = c.list
			if out := h.exec("import - --yes "+c.flags, c.code); !strings.Contains(out, c.says) {
				t.Errorf("%s with %q: got %q, want %q", c.flags, c.list, out, c.says)
			}
		}
		if h.snapshot() != before {
			t.Error("a rejected import modified the table")
		}
	})
}

// The payment happened before the import. An operator who searched only around the import time would find nothing and
// might approve a second payment.
func TestTerminateWarnsThatPaymentPredatesImport(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.input = "order-1\n"
		const key = " order-1 -o refund -t acme --reason mistake --yes"
		h.exec("import -o refund -t acme --reason restored --yes -", exitOK)
		for range 2 { // The second iteration runs after a retry was allowed and then revoked.
			wantTexts(t, h.exec("terminate"+key, exitRejected), "the time before the import")
			h.exec("terminate --verified"+key, exitOK)
			h.exec("allow-retry"+key+h.revFlag("order-1"), exitOK)
			h.exec("resolve"+key, exitOK)
		}
	})
}

// Nothing in a record shows that it was restored from a backup, so the warning is always printed.
func TestPreviewWarnsAboutRestoresIfDecisionCouldPayTwice(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		h.seed("unknown", true, errReset)
		h.seed("declined", true, dedupe.Permanent(errReset))
		h.seed("allowed", true, errReset)
		h.exec("allow-retry allowed -o refund -t acme --reason unpaid --yes", exitOK)
		for _, line := range []string{"allow-retry unknown", "allow-retry declined", "terminate allowed --verified"} {
			h.wantText(line+" -o refund -t acme --reason unpaid", "docs/restore.md")
		}
	})
}

// When a default operation is set, resolve can interpret its argument as either a record ID or a key. A customer could
// choose a key that equals another record's ID, and the command printed by import must still work.
func TestImportScriptWorksWhenKeyLooksLikeRecordID(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		h.seed("unknown", true, errReset)
		h.seed(keyOf("unknown").StoreID(), true, nil)
		h.env["CLAIMONCE_OPERATION"] = "refund"
		h.input = "unknown\n"
		_, script, _ := h.run("import -t acme --reason restored --yes -")
		h.runScript(script)
		h.exec("import -t acme --reason restored -", exitOK)
	})
}

// denyAllLimiter is a TenantLimiter that denies new keys to every tenant.
type denyAllLimiter struct{ made int }

func (*denyAllLimiter) Available(string) bool { return false }

func (l *denyAllLimiter) Consume(string) { l.made++ }

func (*denyAllLimiter) Reserve(string, time.Duration) (time.Duration, bool) { return time.Hour, false }

func TestImportedKeyIsDeduplicatedRegardlessOfClaimSettings(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		readFirst, err := dynamo.New(dynamodb.NewFromConfig(h.aws()), "claimonce", dynamo.Config{ReadFirst: true})
		if err != nil {
			t.Fatal(err)
		}
		s, limit := newRefundApp(h), &denyAllLimiter{}
		h.input = "order-1\n"
		h.exec("import -o refund -t acme --reason restored --yes -", exitOK)
		for name, change := range map[string]func(*consumer.Config){
			"ReadFirst":     func(cfg *consumer.Config) { cfg.Store = readFirst },
			"TenantLimiter": func(cfg *consumer.Config) { cfg.TenantLimiter = limit },
			"Secret": func(cfg *consumer.Config) {
				cfg.Dedupe.Fingerprint.Secret = []byte(strings.Repeat("s", 32))
			},
		} {
			s.change = change
			s.send("order-1")
			s.work(time.Minute)
			basetest.WantEqual(t, name+": runs", s.runs["order-1"], 0)
			basetest.WantEqual(t, name+": messages", len(s.server.Messages("refunds"))+s.dlqDepth(), 0)
		}
		basetest.WantEqual(t, "keys counted as new", limit.made, 0)
	})
}

func TestImportAcceptsBodyDerivedKeysWithoutExtraFlags(t *testing.T) {
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		s.change = keyFromBody
		s.input = "tenant,key\n,ann@example.com/1\n,café 1\n,50%off\n"
		s.exec("import -o refund -t acme --reason restored --yes -", exitOK)
		for _, id := range []string{"ann@example.com/1", "café 1", "50%off", "new"} {
			send(order(id))
		}
		s.work(time.Minute)
		if len(s.runs) != 1 || s.runs["new"] != 1 {
			s.t.Errorf("got runs %v, want only the new key to run", s.runs)
		}
		if _, out, errs := s.run("redrive --json " + flags); out != "" {
			s.t.Errorf("got %s%s, want no dead letter", out, errs)
		}
	})
}

func TestImportWritesOnlyInTheActiveRegion(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		old := h.aws()
		old.Region = "eu-central-1"
		table, err := dynamo.New(dynamodb.NewFromConfig(old), "claimonce", dynamo.Config{})
		if err = errors.Join(err, table.Activate(t.Context())); err != nil {
			t.Fatal(err)
		}
		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", exitOK)
		// Simulate real AWS, because the active region is not enforced on a local server.
		h.arn = "arn:aws:sts::123456789012:assumed-role/operator/ann"
		h.input = "order-1\n"
		const line = "import -o refund -t acme --reason failover --yes -"
		if out := h.exec(line, exitFailed); !strings.Contains(out, "do not start any workers yet") {
			t.Errorf("got %q, want the import stopped", out)
		}
		h.exec("table activate --yes --reason down", exitOK)
		h.exec(line, exitOK)
		h.arn = ""
		s := newRefundApp(h)
		s.send("order-1")
		s.work(time.Minute)
		basetest.WantEqual(t, "runs and messages", s.runs["order-1"]+len(s.server.Messages("refunds"))+s.dlqDepth(), 0)
		_, printed := h.export("--result --remove", "all.jsonl")
		if !strings.Contains(printed, "Wrote 1 record ") {
			t.Errorf("got %q, want only the record exported, not the active-region item", printed)
		}
	})
}
