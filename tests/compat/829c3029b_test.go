package compat_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/outage"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/ops/audit"
)

func TestItemsOf829c3029bOpenWhole(t *testing.T) {
	t.Parallel()
	const checkpointID = "~checkpoint-7f5f4709b25eb2ba980dcb46"
	wantItemsToOpenWhole(t, "829c3029b/payouts.json", checkpointID)
	wantItemsToOpenWhole(t, "829c3029b/fallbacks.json", checkpointID)
	wantItemsToOpenWhole(t, "829c3029b/burst.json", checkpointID, burstRecordID)
}

func TestWaitsOf829c3029bFinishWithOnePayment(t *testing.T) {
	t.Parallel()
	resumeEachWay(t, "829c3029b/payouts.json", func(t *testing.T, p *pinnedPayouts, resume resumer) {
		p.lagsUntil = p.StoppedAt.Add(20 * time.Minute) // The first wait ends after 21 minutes.
		resume(p, t, p.lookup("pay", "book"), p.payAndBook)
		p.wantOutcomes(t, map[string]string{
			"waiting-paid": paidOnce, "waiting-unpaid": paidOnce, "ordered-paid": paidOnce, "ordered-unpaid": paidOnce,
			"unsearched-paid": paidOnce, "completed": paidOnce, "exhausted": paidOnce,
		})
	})
}

// In each payout, the first bank had refused the step "pay", and the fallback "backup" had begun. That bank has
// recovered, so a handler that reached it again would pay there too.
func TestFallbacksOf829c3029bFinishWithOnePayment(t *testing.T) {
	t.Parallel()
	resumeEachWay(t, "829c3029b/fallbacks.json", func(t *testing.T, p *pinnedPayouts, resume resumer) {
		time.Sleep(55 * time.Minute) // Skip most of the wait, because a worker's polls make the test slow.
		resume(p, t, p.lookup("pay", "backup"), p.payOrFallBack)
		const want = "completed [backup]"
		p.wantOutcomes(t, map[string]string{"backup-paid": want, "backup-unpaid": want, "backup-completed": want})
	})
}

// payOrFallBack is the handler that wrote the fallbacks. It stands for deployed code, so never update it.
func (p *pinnedPayouts) payOrFallBack(ctx context.Context, op *dedupe.Operation) (string, error) {
	id, err := dedupe.Step(ctx, op, "pay", p.effect(op, "pay"))
	if err != nil && !errors.Is(err, dedupe.ErrDeclined) {
		id, err = dedupe.Fallback(ctx, op, "backup", p.effect(op, "backup"))
	}
	return id, err
}

// The bank had declined the first two probes, and now accepts payments again. A declined payment is never resent.
func TestBurstOf829c3029bPaysOnlyItsUndeclinedPayoutsOnce(t *testing.T) {
	t.Parallel()
	resumeEachWay(t, "829c3029b/burst.json", func(t *testing.T, p *pinnedPayouts, resume resumer) {
		p.lagsUntil = p.StoppedAt.Add(25 * time.Minute)
		resume(p, t, p.lookup("pay", "book"), p.payAndBook)
		p.wantOutcomes(t, map[string]string{
			"burst-unpaid-1": "failed []", "burst-unpaid-2": "failed []", "burst-unpaid-3": paidOnce,
			"burst-unpaid-4": paidOnce, "burst-unpaid-5": paidOnce, "during-probes-paid": paidOnce,
		})
	})
}

func TestBurstOf829c3029bOpensWhole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rec, err := openPayouts(t, "829c3029b/burst.json").records.Load(t.Context(), payoutKey(burstRecordID))
		noError(t, err)
		var bursts outage.Bursts
		noError(t, json.Unmarshal(rec.Result.Body, &bursts))
		if got := len(bursts["pay"].Declined); got != 2 {
			t.Errorf("got %d declined probes, want 2", got)
		}
		rewritten, err := json.Marshal(bursts)
		noError(t, err)
		wantSameJSON(t, rewritten, rec.Result.Body)
	})
}

func TestJobsOf829c3029bRunUnderTheirOwnIDs(t *testing.T) {
	t.Parallel()
	wantPinnedIDs(t, readPinned[[]delivery](t, "829c3029b/jobs.json"))
}

func TestAuditLinesOf829c3029bOpenWhole(t *testing.T) {
	t.Parallel()
	lines, entries := readAuditLines(t, "829c3029b/audit.jsonl")
	for i, e := range entries {
		var rewritten bytes.Buffer
		noError(t, audit.JSONLines(&rewritten).Append(t.Context(), []audit.Entry{e}))
		wantSameJSON(t, rewritten.Bytes(), lines[i])
	}
}

func TestAuditItemsOf829c3029bOpenWhole(t *testing.T) {
	t.Parallel()
	pinnedServer, pinned := newAuditTable(t, readPinned[[]json.RawMessage](t, "829c3029b/audit-dynamo.json"))
	entries, err := pinned.Decisions(t.Context(), time.Time{})
	noError(t, err)
	_, want := readAuditLines(t, "829c3029b/audit.jsonl")
	if diff := testdiff.Diff(entries, want); diff != "" {
		t.Errorf("the decisions differ from the JSON lines %s", diff)
	}
	copyServer, copies := newAuditTable(t, nil)
	noError(t, copies.Append(t.Context(), entries))
	if diff := testdiff.Diff(copyServer.Items("audit"), pinnedServer.Items("audit")); diff != "" {
		t.Errorf("the rewritten items differ %s", diff)
	}
}

func TestProposalsOf829c3029bAreInTheirOperationsHistories(t *testing.T) {
	t.Parallel()
	_, table := newAuditTable(t, readPinned[[]json.RawMessage](t, "829c3029b/audit-dynamo.json"))
	for id, want := range map[string][]string{
		"proposed": {"ann propose_resolve intended: the bank shows tr-2"},
		"approved": {
			"ann propose_resolve intended: the bank shows tr-1",
			"bob resolve intended: proposed by ann: the bank shows tr-1",
			"bob resolve applied: proposed by ann: the bank shows tr-1",
		},
		"rejected": {
			"ann propose_allow-retry intended: not in the statement",
			"bob reject_proposal intended: it is pending (proposed by ann: not in the statement)",
		},
		"withdrawn": {
			"ann propose_allow-retry intended: not in the statement",
			"ann withdraw_proposal intended: proposed by ann: not in the statement",
		},
	} {
		entries, err := audit.History(t.Context(), table, payoutKey(id))
		noError(t, err)
		var got []string
		for _, e := range entries {
			got = append(got, fmt.Sprintf("%s %s %s: %s", e.Operator, e.Event, e.Outcome, e.Reason))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", id, got, want)
		}
	}
}

// readAuditLines returns the lines of a file, and the entry in each.
func readAuditLines(t *testing.T, path string) (lines [][]byte, entries []audit.Entry) {
	t.Helper()
	data, err := os.ReadFile(path)
	noError(t, err)
	lines = slices.Collect(bytes.Lines(data))
	entries = make([]audit.Entry, len(lines))
	for i, line := range lines {
		noError(t, json.Unmarshal(line, &entries[i]))
	}
	return lines, entries
}

// wantSameJSON ignores the order of an object's members.
func wantSameJSON(t *testing.T, rewritten, pinned []byte) {
	t.Helper()
	var got, want any
	noError(t, errors.Join(json.Unmarshal(rewritten, &got), json.Unmarshal(pinned, &want)))
	if diff := testdiff.Diff(got, want); diff != "" {
		t.Errorf("the rewritten JSON differs %s", diff)
	}
}
