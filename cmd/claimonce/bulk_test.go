package main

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
func TestASecondRunOfAListRetriesNothingThatHasRunSince(t *testing.T) {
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
			b.does(retry, 0)
			b.does("redrive --queue refunds --yes", 0)
			b.drain(c.second)
			b.wantStatus("o1", dedupe.State(c.state))

			wantTexts(t, b.does(retry, exitRejected), "the list may be outdated", "decided: 0")
			wantTexts(t, b.does(retry+" --as-of "+listTime(), exitUsage), "--as-of is later than")
			b.redriveAll(exitRejected)
			b.wantPaid(c.paid...)
		})
	}
}

func TestAListIsPreviewedAndItsOtherStatesAreSkipped(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		for _, id := range []string{"owed", "by-hand", "unlisted"} {
			b.leave(id, true, errDeclined)
		}
		b.leave("in-doubt", true, errReset)
		b.does("terminate by-hand --reason cheque --yes", 0)
		retry := "allow-retry" + b.listFlags("failed", "owed", "by-hand", "in-doubt", "misspelled", "owed")
		before := b.standing()
		b.does(retry, 0)
		b.does(retry+" --json", 0)
		basetest.WantEqual(t, "the table after a preview", b.standing(), before)
		b.does(retry+" --json --yes", exitRejected)
		b.does("terminate --yes"+b.listFlags("unknown", "in-doubt"), exitRejected)
		b.does("resolve --yes"+b.listFlags("unknown", "in-doubt"), exitRejected)
		b.golden("bulk")
		for id, state := range map[string]store.State{
			"owed": store.StateRetryable, "by-hand": store.StateTerminated, "unlisted": store.StateFailed,
			"in-doubt": store.StateUnknown, "misspelled": store.StateAbsent,
		} {
			b.wantState(keyOf(id), state)
		}
	})
}

func TestABadListOrFlagChangesNothing(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.leave("o1", true, errDeclined)
		terminate := "terminate --yes" + b.listFlags("failed", "o1") + " "
		future, tomorrow := b.linesFile("future.txt", "o1"), time.Now().Add(day)
		basetest.Must(t, os.Chtimes(future, tomorrow, tomorrow))
		before := b.standing()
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
			wantTexts(t, b.does(terminate+c.flags, c.code), c.says)
		}
		wantTexts(t, b.does("terminate o1 --state unknown --reason x --yes", exitUsage), "--state needs --keys")
		basetest.WantEqual(t, "the table", b.standing(), before)
		b.does(terminate, 0)
		b.wantState(keyOf("o1"), store.StateTerminated)
	})
}

func TestALongRunShowsProgressAndContinuesAfterAnInterrupt(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		ids := []string{"o1", "o2", "o3"}
		for _, id := range ids {
			b.leave(id, true, errDeclined)
		}
		retry := "allow-retry --yes" + b.listFlags("failed", ids...)
		ctx, stop := context.WithTimeout(t.Context(), 3*time.Minute)
		defer stop()
		code, _, errs := b.runIn(ctx, retry+" --rate 0.01")
		basetest.WantEqual(t, "exit code", code, exitInterrupted)
		wantTexts(t, errs, "2 keys decided so far", "decided: 2", "run the same command again")
		wantTexts(t, b.does(retry, exitRejected), "decided: 1")
		b.wantState(keyOf("o3"), store.StateRetryable)
	})
}

// A slowYes is a fake stdin that calls the function and then answers "yes". It simulates a change that happens while
// the operator is at the confirmation prompt.
type slowYes func()

func (meanwhile slowYes) Read(p []byte) (int, error) {
	meanwhile()
	return copy(p, "yes\n"), nil
}

func TestAKeyThatChangesDuringThePromptIsSkipped(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.leave("o1", true, errDeclined)
		b.interactive = true
		b.in = slowYes(func() { b.run("terminate o1 --reason cheque --yes") })
		out := b.does("allow-retry --apply"+b.listFlags("failed", "o1"), exitRejected)
		wantTexts(t, out, "skipped tenant acme, operation refund, key o1: it has changed since the preview")
		b.wantState(keyOf("o1"), store.StateTerminated)
	})
}

func TestAListDecidesOnlyTheStepThatWasChecked(t *testing.T) {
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
			wantTexts(t, b.does(line, exitRejected), `step "note/7" has an unknown outcome`)
		}
		b.does("allow-retry o1 --step pay-back --reason unpaid --yes", exitRejected)
		b.wantState(keyOf("o1"), store.StateUnknown)
		b.wantSays(retry+" --step note/7 --yes=false", "1 to decide")
		b.does(retry+" --step note/*", 0)
		b.wantState(keyOf("o1"), store.StateRetryable)
	})
}

func TestAListWarnsThatADeclineAfterADoubtWillCount(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.recovery = dedupe.SameKey(day)
		b.order("o1", 1200, errRequestLost, errDeclined)
		b.wantSays("allow-retry"+b.listFlags("unknown", "o1"), "the step is not tried again")
	})
}

func TestARetryOfOneKeyCannotBeRepeatedUnseen(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		const retry = " --reason owed"
		b.order("lost", 1200, errRequestLost)
		b.does("allow-retry lost --yes"+retry, 0)
		b.does("redrive --queue refunds --yes", 0)
		b.drain(errResponseLost)
		b.order("cheque", 500, errRequestLost)
		b.does("allow-retry cheque --yes"+retry, 0)
		b.does("terminate cheque --verified --reason cheque --yes", 0)
		for _, id := range []string{"lost", "cheque"} {
			wantTexts(t, b.does("allow-retry --yes "+id+retry, exitRejected), "already made a decision")
			wantTexts(t, b.does("allow-retry --apply "+id+retry, exitRejected), "already made a decision")
		}
		b.redriveAll(exitRejected)
		b.wantPaid(1200)

		b.does("allow-retry cheque --yes"+b.seen("cheque")+retry, 0)
	})
}

func TestRedriveSaysThatLettersWhichStayHaveUsedUpItsLimit(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.order("o1", 1200, errDeclined)
		b.order("o2", 1200, errDeclined)
		b.wantSays("redrive --queue refunds --limit 1", "raise --limit")
	})
}

func TestAListTerminatesQueuedKeysAndTheirRetryWarnsOfAnyBody(t *testing.T) {
	withBank(t, func(_ *testing.T, b *bank) {
		b.does("terminate --queued --yes"+b.listFlags("not_seen", "o1"), 0)
		b.order("o1", 1200)
		b.wantPaid()
		b.wantSays("allow-retry o1 --reason owed", "whatever its body")
	})
}
