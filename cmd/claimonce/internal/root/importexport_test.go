package root_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// The scenarios that take a harness also run on PostgreSQL; see importexport_postgres_test.go.

// wholeOperation holds the flags with which export writes a file that import accepts.
const wholeOperation = "-o refund --unfinished"

func (h *harness) exportWholeOperation() string {
	h.t.Helper()
	text, _ := h.export(wholeOperation, "refund.jsonl")
	return text
}

// importExport imports text under the operation name "refunds". If the import fails, it must not create any record.
func (h *harness) importExport(text string, want int, flags ...string) string {
	h.t.Helper()
	path := filepath.Join(h.t.TempDir(), "refund.jsonl")
	basetest.Must(h.t, os.WriteFile(path, []byte(text), 0o600))
	out := h.exec("import -o refunds --skip-name-check --reason moved --yes "+path+" "+strings.Join(flags, " "), want)
	if want != exitOK {
		for _, state := range []string{"completed", "terminated"} {
			if _, listed, _ := h.run("list -o refunds --json --state " + state); listed != "" {
				h.t.Errorf("a refused import wrote %s", listed)
			}
		}
	}
	return out
}

func renamedKey(id string) dedupe.Key {
	return dedupe.Key{Tenant: "acme", Operation: "refunds", ID: id}
}

// withNewKey edits an export as an operator does when Key changes.
func withNewKey(text, old, key string) string {
	return strings.Replace(text, fmt.Sprintf(`"key":%q`, old), fmt.Sprintf(`"key":%q`, key), 1)
}

// runSteps runs an operation once, with one step for each of the provider's responses. The handler ignores a decline,
// and returns result after the last step.
func (h *harness) runSteps(id string, recovery dedupe.Recovery, result error, responses ...error) {
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), keyOf(id), []byte("1"), recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			for i, response := range responses {
				pay := func(context.Context, string) (string, error) { return "re_1", response }
				_, err := dedupe.Step(ctx, op, fmt.Sprint("pay-", i), pay)
				if err != nil && !errors.Is(err, dedupe.ErrDeclined) {
					return "", err
				}
			}
			return "", result
		})
}

// oddKeys would be changed by a conversion to CSV, or be mistaken for something else in a list of keys.
func oddKeys() []string {
	return []string{"-V1StGXR8", "=1;@2", `eu,"17"a`, "größe", "0:7:refundsorder-1"}
}

// exportEachSafeState returns an export of finished operations, and of unfinished ones that have not paid.
func exportEachSafeState(h *harness) string {
	h.t.Helper()
	for _, id := range oddKeys() {
		h.seed(id, true, nil)
	}
	h.runSteps("failed", dedupe.AtMostOnce(), errDeclined)
	h.runSteps("declined", dedupe.AtMostOnce(), nil, errDeclined)
	h.runSteps("partial", dedupe.AtMostOnce(), nil, nil, errNotSent)
	h.exec("terminate partial -o refund -t acme --verified --reason canceled --yes", exitOK)
	h.exec("terminate terminated -o refund -t acme --queued --reason canceled --yes", exitOK)
	h.runSteps("retryable", dedupe.AtMostOnce(), nil, errNotSent)
	h.attempt(keyOf("exhausted"), errReset)
	h.runSteps("allowed", dedupe.AtMostOnce(), nil, errRequestLost)
	h.exec("allow-retry allowed -o refund -t acme --reason unpaid --yes", exitOK)
	return h.exportWholeOperation()
}

// importEachSafeState imports the result of exportEachSafeState twice, and checks the new records.
func importEachSafeState(h *harness, text string) {
	h.t.Helper()
	wantTexts(h.t, h.importExport(text, exitOK), "imported: 9\n",
		`Handing over "refund" to "refunds": 5 to import as completed, 4 as terminated, and 3 unfinished`)
	wantTexts(h.t, h.importExport(text, exitOK), "Read 5 keys: 0 without a record", "Read 4 keys: 0 without a record")
	for state, ids := range map[store.State][]string{
		store.StateCompleted:  oddKeys(),
		store.StateTerminated: {"failed", "declined", "partial", "terminated"},
		store.StateAbsent:     {"retryable", "exhausted", "allowed"},
	} {
		for _, id := range ids {
			h.wantState(renamedKey(id), state)
		}
	}
}

func TestImportOfAnExportClosesOnlyTheFinishedKeys(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) { importEachSafeState(h, exportEachSafeState(h)) })
}

func TestImportRefusesAnIncompleteExport(t *testing.T) { withCLI(t, refusesAnIncompleteExport) }

func refusesAnIncompleteExport(t *testing.T, h *harness) {
	wantTexts(t, h.importExport(h.exportWholeOperation(), exitRejected), "is empty")
	h.seed("a", true, nil)
	h.seed("b", true, nil)
	for _, flags := range []string{
		"-o refund", "--unfinished", wholeOperation + " -t acme", wholeOperation + " --from 1999-01-01",
		wholeOperation + " --to 2200-01-01", wholeOperation + " --result --remove",
	} {
		text, _ := h.export(flags, "refund.jsonl")
		wantTexts(t, h.importExport(text, exitRejected), "is incomplete")
	}

	text := h.exportWholeOperation()
	lines := strings.SplitAfter(text, "\n")
	basetest.WantEqual(t, "last line", lines[2], `{"total_records":2}`+"\n")
	wantTexts(t, h.importExport(lines[0]+lines[1], exitRejected), "is incomplete")
	wantTexts(t, h.importExport(lines[0]+lines[2], exitRejected), "has 1 record, but 2 were exported")
	wantTexts(t, h.importExport(text[:len(text)-5], exitFailed), "record 3: unexpected EOF")
	h.importExport(text, exitOK)
}

func TestImportAcceptsAResumedExport(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		h.fillPages()
		path := filepath.Join(t.TempDir(), "refund.jsonl")
		line := "export " + wholeOperation + " " + path
		h.runWithFailingScan(line)
		wantTexts(t, h.importExport(readFile(t, path+partialSuffix), exitRejected), "is incomplete")
		h.exec(line+" --resume", exitOK)
		wantTexts(t, h.importExport(readFile(t, path), exitOK), "imported: 8")
	})
}

func TestImportNamesEachUnsafeRecordAndTheWayForward(t *testing.T) { withCLI(t, refusesUnsafeRecords) }

func refusesUnsafeRecords(t *testing.T, h *harness) {
	h.seed("safe", true, nil)
	seedUnsafeRecords(h)
	out := h.importExport(h.exportWholeOperation(), exitRejected)
	const byHand = ".* terminate the operation.* docs/console.md#pay-by-hand"
	advice := map[string]string{
		"unknown":  "an attempt may have paid.* Only if the provider shows no payment, allow a retry",
		"retrying": "an attempt may have paid.* Only if the provider shows no payment, allow a retry",
		"running":  "the operation was running during the export. Stop the old version",
		"partial":  "the new version would repeat a step that has taken effect" + byHand,
		"declined": "the new version would repeat a step that was declined" + byHand,
		"stopped":  "the operation was terminated, but its last request may still pay.* terminate it again",
		"unsent":   "the operation has unsent outbox messages.* docs/runbooks.md#claimonceoutboxunsent",
	}
	for id, want := range advice {
		line := regexp.MustCompile("tenant acme, operation refund, key " + id + ": " + want + ".*").FindString(out)
		if line == "" || strings.Count(line, "a retry") != strings.Count(want, "a retry") {
			t.Errorf("%s: got\n%s\nwant the advice %q, and no other mention of a retry", id, out, want)
		}
	}
	wantTexts(t, out, "7 problems", "export to a new file")
}

func seedUnsafeRecords(h *harness) {
	h.t.Helper()
	h.runSteps("unknown", dedupe.AtMostOnce(), nil, errResponseLost)
	h.runSteps("retrying", dedupe.SameKey(day), nil, errResponseLost)
	dedupetest.ClaimKey(h.t, h.dedupeClient(dedupe.Config{Lease: time.Hour}), keyOf("running"), "1")
	// A retry would not be safe for these two, even if their unknown step has not paid.
	h.runSteps("partial", dedupe.AtMostOnce(), nil, nil, errRequestLost)
	h.runSteps("declined", dedupe.AtMostOnce(), nil, errDeclined, errRequestLost)

	find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	h.runSteps("stopped", reconcile.Lookup(time.Hour, reconcile.Step("pay-0", find)), nil, errResponseLost)
	h.exec("terminate stopped -o refund -t acme --verified --reason canceled --yes"+h.revFlag("stopped"), exitRejected)

	brokerIsDown := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return errReset })
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{Sender: brokerIsDown}), keyOf("unsent"), []byte("1"),
		dedupe.AtLeastOnce(), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return "", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: []byte("1")})
		})
}

func TestImportAcceptsAnExportOnceItsAdviceIsFollowed(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		seedUnsafeRecords(h)
		time.Sleep(3 * time.Hour)
		const args = " -o refund -t acme --reason checked --yes"
		for _, id := range []string{"unknown", "retrying", "running"} {
			h.exec("allow-retry "+id+args, exitOK)
		}
		for _, id := range []string{"partial", "declined", "stopped"} {
			h.exec("terminate --verified "+id+args+h.revFlag(id), exitOK)
		}
		h.exec("resolve --drop-messages unsent"+args, exitOK)
		wantTexts(h.t, h.importExport(h.exportWholeOperation(), exitOK), "1 to import as completed, 3 as terminated")
	})
}

func TestImportRefusesACrashedAttemptUntilARetryIsAllowed(t *testing.T) {
	for _, recovery := range []dedupe.Recovery{dedupe.AtLeastOnce(), dedupe.SameKey(day), dedupe.AtMostOnce()} {
		withCLI(t, func(t *testing.T, h *harness) {
			records := dedupetest.EngineOf(h.dedupeClient(dedupe.Config{})).Store()
			dedupetest.ClaimKey(t, dedupetest.NewClient(t, records, recovery, dedupe.Config{}), keyOf("crashed"), "1")
			time.Sleep(time.Hour)
			wantTexts(t, h.importExport(h.exportWholeOperation(), exitRejected), "key crashed: an attempt may have")

			h.exec("allow-retry crashed -o refund -t acme --reason unpaid --yes", exitOK)
			h.importExport(h.exportWholeOperation(), exitOK)
			h.wantState(renamedKey("crashed"), store.StateAbsent)
		})
	}
}

// Allowing a retry rules out only a payment by the step.
func TestImportRefusesAHandlerThatSucceededWithoutItsStep(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.runSteps("a", dedupe.SameKey(day), nil, errRequestLost)
		time.Sleep(time.Hour)
		h.runSteps("a", dedupe.SameKey(day), nil)
		time.Sleep(time.Hour)
		h.exec("allow-retry a -o refund -t acme --reason unpaid --yes"+h.revFlag("a"), exitOK)
		wantTexts(t, h.importExport(h.exportWholeOperation(), exitRejected), "key a: the handler may have paid outside")
	})
}

func TestImportRefusesAnExportThatWasEditedWrongly(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("paid", true, nil)
		line, total, _ := strings.Cut(h.exportWholeOperation(), "\n")
		for want, records := range map[string]string{
			"key paid: the record appears more": withNewKey(line, "paid", "a") + withNewKey(line, "paid", "b"),
			"key paid: idempotency_key_missing": withNewKey(line, "paid", ""),
			`key paid: the state "done" cannot`: strings.Replace(line, `"completed"`, `"done"`, 1),
		} {
			wantTexts(t, h.importExport(records+total, exitRejected), want)
		}
		wantTexts(t, h.importExport(`{"key":"paid","state":"completed"}`+total, exitFailed), "record 1 has no valid id")
	})
}

func TestImportCompletesAKeyIfAnyOfItsOldKeysWasCompleted(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("failed", true, errDeclined)
		h.seed("paid", true, nil)
		text := withNewKey(withNewKey(h.exportWholeOperation(), "paid", "merged"), "failed", "merged")
		out := h.importExport(text, exitOK)
		basetest.WantEqual(t, "previews", strings.Count(out, "The first new key"), 1)
		h.wantState(renamedKey("merged"), store.StateCompleted)
	})
}

func TestImportAppliesTheTenantFlagOnlyToRecordsWithoutATenant(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		seedResult(h, h.dedupeClient(dedupe.Config{}), dedupe.Key{Operation: "refund", ID: "without"}, 1)
		h.seed("with", true, nil)
		text := h.exportWholeOperation()
		wantTexts(t, h.importExport(text, exitRejected, "-t other"), `key with: the tenant is not "other"`, "1 problem")
		h.importExport(text, exitOK, "-t acme")
		h.wantState(renamedKey("without"), store.StateCompleted)
	})
}

func TestImportedRecordsOutlastTheExportedOnes(t *testing.T) {
	for window, want := range map[time.Duration]string{7 * day: "29d", 90 * day: "91d", dedupe.Forever: "36600d"} {
		withCLI(t, func(t *testing.T, h *harness) {
			seedResult(h, h.dedupeClient(dedupe.Config{Window: window}), keyOf("a"), 1)
			wantTexts(t, h.importExport(h.exportWholeOperation(), exitOK), "For "+want)
			got := h.wantState(renamedKey("a"), store.StateCompleted).ExpiresAt
			if old := h.wantState(keyOf("a"), store.StateCompleted).ExpiresAt; got.Before(old) {
				t.Errorf("got the expiry %s, want %s or later", got, old)
			}
		})
	}
}

// In a rollback, both batches can find unfinished records, and each needs the command for its own state.
func TestImportOfAnExportSuggestsTheCommandForEachRecordsState(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("paid", true, nil)
		h.seed("failed", true, errDeclined)
		h.attempt(renamedKey("paid"), errNotSent)
		h.attempt(renamedKey("failed"), errNotSent)
		text := h.exportWholeOperation()
		for _, flags := range []string{"", "--json"} {
			wantTexts(t, h.importExport(text, exitRejected, flags), "resolve paid", "terminate failed")
		}
	})
}

func TestImportNeverTreatsAnExportAsAListOfKeys(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("failed", true, errDeclined)
		wantTexts(t, h.importExport(h.exportWholeOperation(), exitUsage, "--terminated"), "omit --terminated")
		for _, name := range []string{"refund.csv", "refund.jsonl"} {
			h.input, _ = h.export(wholeOperation, name)
			wantTexts(t, h.exec("import -o refunds --skip-name-check --reason moved --yes -", exitFailed), ".jsonl")
		}
		h.wantState(renamedKey("failed"), store.StateAbsent)
	})
}

func TestImportRefusesARejectedSuccessWhateverItsReason(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.runSteps("a", dedupe.SameKey(day), nil, errNotSent)
		h.runSteps("a", dedupe.SameKey(day), nil)
		text := h.exportWholeOperation()
		wantTexts(t, h.importExport(text, exitRejected), "may have paid outside its step")
		redacted := regexp.MustCompile(`"reason":"[^"]*",`).ReplaceAllString(text, "")
		wantTexts(t, h.importExport(redacted, exitRejected), "may have paid outside its step")
	})
}
