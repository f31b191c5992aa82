package root_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// listFlags writes ids to a key file and returns the flags for a bulk decision on those keys.
func (h *harness) listFlags(state string, ids ...string) string {
	asOf := listTime()
	return " --keys " + h.linesFile("keys.txt", ids...) + " --state " + state + " --as-of " + asOf + " --reason listed"
}

// The retry leaves the record in the same state as before, so only --as-of reveals that the operation ran again after
// the list was created.
func TestBulkRetrySkipsKeysThatRanAfterListWasCreated(t *testing.T) {
	for _, c := range []struct {
		state         string
		first, second error
		paid          []int
	}{
		{"unknown", errRequestLost, errResponseLost, []int{1200}},
		{"failed", errDeclined, errDeclined, nil},
	} {
		withBank(t, func(t *testing.T, b *bank) {
			b.order("o1", 1200, c.first)
			retry := "allow-retry --yes" + b.listFlags(c.state, "o1")
			b.exec(retry, 0)
			b.exec("redrive --queue refunds --yes", 0)
			b.drain(c.second)
			b.wantStatus("o1", dedupe.State(c.state))

			wantTexts(t, b.exec(retry, exitRejected), "the list may be outdated", "decided: 0")
			wantTexts(t, b.exec(retry+" --as-of "+listTime(), exitUsage), "--as-of is later than")
			b.redriveAll(exitRejected)
			b.wantPaid(c.paid...)
		})
	}
}

func TestBulkDecisionPreviewsAndSkipsKeysInOtherStates(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		for _, id := range []string{"owed", "by-hand", "unlisted"} {
			b.seed(id, true, errDeclined)
		}
		b.seed("in-doubt", true, errReset)
		b.exec("terminate by-hand --reason cheque --yes", 0)
		retry := "allow-retry" + b.listFlags("failed", "owed", "by-hand", "in-doubt", "misspelled", "owed")
		before := b.snapshot()
		b.exec(retry, 0)
		b.exec(retry+" --json", 0)
		basetest.WantEqual(t, "the table after a preview", b.snapshot(), before)
		b.exec(retry+" --json --yes", exitRejected)
		b.exec("terminate --yes"+b.listFlags("unknown", "in-doubt"), exitRejected)
		b.exec("resolve --yes"+b.listFlags("unknown", "in-doubt"), exitRejected)
		b.golden("bulk")
		for id, state := range map[string]store.State{
			"owed": store.StateRetryable, "by-hand": store.StateTerminated, "unlisted": store.StateFailed,
			"in-doubt": store.StateUnknown, "misspelled": store.StateAbsent,
		} {
			b.wantState(keyOf(id), state)
		}
	})
}

func TestBulkDecisionWithInvalidInputChangesNothing(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.seed("o1", true, errDeclined)
		terminate := "terminate --yes" + b.listFlags("failed", "o1") + " "
		future, tomorrow := b.linesFile("future.txt", "o1"), time.Now().Add(day)
		basetest.Must(t, os.Chtimes(future, tomorrow, tomorrow))
		before := b.snapshot()
		for _, c := range []struct {
			flags, says string // If a flag is given twice, the last value wins.
			code        int
		}{
			{"--keys=", "--keys is empty", exitUsage},
			{"--keys= o1", "takes no KEY", exitUsage},
			{"--keys -", "in a file", exitUsage},
			{"--keys none.txt", "none.txt", exitFailed},
			{"--keys " + b.linesFile("empty.txt"), "has no keys", exitUsage},
			{"--keys " + b.linesFile("header.txt", "tenant,key"), "has no keys", exitUsage},
			{"--keys " + b.linesFile("malformed.txt", "o1", "acme,o2"), "line 2", exitFailed},
			{"--keys " + future + " --as-of " + tomorrow.Format(time.RFC3339), "in the future", exitUsage},
			{"--state not_seen", "--queued", exitUsage},
			{"--as-of=", "--as-of", exitUsage},
			{"--as-of 2000-01-01", "--as-of", exitUsage},
			{"--state=", "--state", exitUsage},
			{"--state processing", "retryable", exitUsage},
			{"--operation=", "--operation", exitUsage},
			{"--reason=", "--reason", exitUsage},
			{"--verified", "a single KEY", exitUsage},
			{"--exhausted", "either", exitUsage},
			{"--limit 1", "--exhausted", exitUsage},
		} {
			wantTexts(t, b.exec(terminate+c.flags, c.code), c.says)
		}
		wantTexts(t, b.exec("terminate o1 --state unknown --reason x --yes", exitUsage), "--state needs --keys")
		basetest.WantEqual(t, "the table", b.snapshot(), before)
		b.exec(terminate, 0)
		b.wantState(keyOf("o1"), store.StateTerminated)
	})
}

func TestBulkDecisionShowsProgressAndResumesAfterInterrupt(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		ids := []string{"o1", "o2", "o3"}
		for _, id := range ids {
			b.seed(id, true, errDeclined)
		}
		retry := "allow-retry --yes" + b.listFlags("failed", ids...)
		ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
		defer stop()
		code, _, errs := b.runIn(ctx, retry+" --rate 0.01")
		basetest.WantEqual(t, "exit code", code, exitInterrupted)
		wantTexts(t, errs, "2 keys decided so far", "decided: 2", "run the same command again")
		wantTexts(t, b.exec(retry, exitRejected), "decided: 1")
		b.wantState(keyOf("o3"), store.StateRetryable)
	})
}

// A confirmAfter is a fake stdin that calls the function and then answers "yes". It simulates a change that happens
// while the operator is at the confirmation prompt.
type confirmAfter func()

func (meanwhile confirmAfter) Read(p []byte) (int, error) {
	meanwhile()
	return copy(p, "yes\n"), nil
}

func TestBulkDecisionSkipsRecordChangedDuringPrompt(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.seed("o1", true, errDeclined)
		b.interactive = true
		b.in = confirmAfter(func() { b.run("terminate o1 --reason cheque --yes") })
		out := b.exec("allow-retry --apply"+b.listFlags("failed", "o1"), exitRejected)
		wantTexts(t, out, "skipped tenant acme, operation refund, key o1: the record has changed since the preview")
		b.wantState(keyOf("o1"), store.StateTerminated)
	})
}

func TestBulkRetryRequiresStepFlagToMatchUnknownStep(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.change = func(c *consumer.Config) {
			b.configure(c)
			c.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ int) (string, error) {
				return dedupe.Step(ctx, op, "note/7", func(context.Context, string) (string, error) {
					return "", errResponseLost
				})
			})
		}
		b.order("o1", 1200)
		retry := "allow-retry --yes" + b.listFlags("unknown", "o1")
		for _, line := range []string{retry, retry + " --step pay/*", retry + " --step note"} {
			wantTexts(t, b.exec(line, exitRejected), `step "note/7" has an unknown outcome`)
		}
		b.exec("allow-retry o1 --step pay-back --reason unpaid --yes", exitRejected)
		b.wantState(keyOf("o1"), store.StateUnknown)
		b.wantText(retry+" --step note/7 --yes=false", "1 to decide")
		b.exec(retry+" --step note/*", 0)
		b.wantState(keyOf("o1"), store.StateRetryable)
	})
}

func TestBulkRetryWarnsThatDeclinedStepWillNotRunAgain(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.recovery = dedupe.SameKey(day)
		b.order("o1", 1200, errRequestLost, errDeclined)
		b.wantText("allow-retry"+b.listFlags("unknown", "o1"), "the step is not tried again")
	})
}

func TestRepeatedAllowRetryRequiresIfRevision(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		const retry = " --reason owed"
		b.order("lost", 1200, errRequestLost)
		b.exec("allow-retry lost --yes"+retry, 0)
		b.exec("redrive --queue refunds --yes", 0)
		b.drain(errResponseLost)
		b.order("cheque", 500, errRequestLost)
		b.exec("allow-retry cheque --yes"+retry, 0)
		b.exec("terminate cheque --verified --reason cheque --yes", 0)
		for _, id := range []string{"lost", "cheque"} {
			wantTexts(t, b.exec("allow-retry --yes "+id+retry, exitRejected), "already made a decision")
			wantTexts(t, b.exec("allow-retry --apply "+id+retry, exitRejected), "already made a decision")
		}
		b.redriveAll(exitRejected)
		b.wantPaid(1200)

		b.exec("allow-retry cheque --yes"+b.revFlag("cheque")+retry, 0)
	})
}

func TestRedriveWarnsWhenSkippedDeadLettersExhaustLimit(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.order("o1", 1200, errDeclined)
		b.order("o2", 1200, errDeclined)
		b.wantText("redrive --queue refunds --limit 1", "raise --limit")
	})
}

func TestRetryOfBulkTerminatedQueuedKeyWarnsThatBodyIsUnchecked(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.exec("terminate --queued --yes"+b.listFlags("not_seen", "o1"), 0)
		b.order("o1", 1200)
		b.wantPaid()
		b.wantText("allow-retry o1 --reason owed", "whatever its body")
	})
}
