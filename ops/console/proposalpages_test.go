package console_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

func TestApproverSeesThatTheSameActionWasRejected(t *testing.T) {
	withAndWithoutRestart(t, func(_ *testing.T, w *testEnv, restart func()) {
		proposeRetry(w)
		openAs(w, "ann").Submit("Reject", "reason=paid by hand")
		restart()
		openAs(w, "bob").Click(runAgain).WantHTML("paid by hand").Submit("Propose", "reason=again")
		openAs(w, "cy").WantHTML("bob proposes", "paid by hand", ">Approve<")
	})
}

func TestKeylessDeadLetterShowsItsProposalsAndItsMessageID(t *testing.T) {
	withAndWithoutRestart(t, func(_ *testing.T, w *testEnv, restart func()) {
		addKeylessDeadLetter(w)
		previewRedrive(w).Submit("Propose", "reason=fixed").Get("deadletters").Submit("Release messages")
		restart()
		page := receiveDeadLetters(w).AsUser("cy").Click("No key").WantHTML("ann proposes", "fixed")
		_, id, _ := strings.Cut(page.Body, "Message id</dt><dd><code>")
		id, _, _ = strings.Cut(id, "<")
		page.Click("Open the proposal").Submit("Reject", "reason=paid by hand")
		previewRedriveAs(w, "ann").WantHTML("paid by hand").Submit("Propose", "reason=again")
		previewRedriveAs(w, "cy").WantHTML("paid by hand").Submit("Approve and redrive", "reason=ok").
			Click("Decisions").WantAbsent("hash:").
			WantHTML("Redrove the message", "(message "+id+")", "<code>"+id+"</code>", "Approved a proposal")
	})
}

func TestProposalForADeadLetterWithoutAnOperationNameShowsItsKey(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Queue.AddMessage(memqueue.Message{
			Attributes: map[string]string{"Idempotency-Key": "order-3"}, Body: []byte("{}"),
		})
		previewRedrive(w).WantHTML("Unidentified operation").Submit("Propose", "reason=fixed").
			Click("Overview").Click("Dead letter for order-3").WantHTML("ann proposes").WantAbsent("has changed")
		w.Restart()
		w.OpenPage("./").WantHTML("Dead letter for hash:")
		receiveDeadLetters(w)
		previewRedriveAs(w, "cy").Submit("Approve and redrive", "reason=ok")
		wantSent(t, w, "[{}]")
	}, requireApproval)
}

func TestKeylessDeadLettersDoNotShareProposals(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addKeylessDeadLetter(w)
		addKeylessDeadLetter(w)
		previewRedrive(w).Submit("Propose the first one, then ask again", "reason=fixed")
		basetest.WantEqual(t, "proposals", strings.Count(w.OpenPage("deadletters").Body, "ann proposes"), 1)
	}, requireApproval)
}

func TestDisputedDeadLetterIsNotPreselectedOnAnotherReplica(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.Queue.AddDeadLetters("order-17")
		other := w.Replica()
		other.OpenPage("deadletters")
		disputeRedrive(w)
		receiveDeadLetters(other).WantHTML("ann proposes").WantAbsent("checked>")
	}, requireApproval)
}

func TestOverviewShowsTheHashOfAnOperationThatItCannotList(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", endedAs(store.StateTerminated))
		openAs(w, "bob").Click(stillOwed).Submit("Propose", "reason=owed")
		name := "hash:" + consoletest.RefundKey("order-17").Hash()
		open := func() consoletest.BrowserPage {
			return w.Replica().OpenPage("./").WantHTML("Waiting for approval", name, "owed").Click(name).
				WantHTML("bob proposes", "Full key").WantAbsent(">Approve<").WantAbsent("has changed")
		}
		open().Get("search?operation=refund&q=order-17").WantHTML("bob proposes", ">Approve<")
		open().Submit("Reject", "reason=paid by hand").WantHTML("<h1>Rejected", name, "so check its state")
		openAs(w, "cy").WantAbsent("bob proposes")
	}, requireApproval)
}

func TestOverviewTakesTheKeyFromAWorkerThatIncludesDetails(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.Trail.Details = true
		w.AddUnknownRefunds("order-18")
		w.EditRecord("order-18", endedAs(store.StateTerminated))
		w.OpenPage(operation("order-18")).Click(stillOwed).Submit("Propose", "reason=owed")
		w.Restart()
		w.OpenPage("./").WantHTML("Waiting for approval", "order-18", "owed")
	}, requireApproval)
}

// A meteredReader counts the entries that Decisions returns, and can fail it.
type meteredReader struct {
	audit.Reader
	entries int
	err     error
}

func (r *meteredReader) Decisions(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	if r.err != nil {
		return nil, r.err
	}
	entries, err := r.Reader.Decisions(ctx, since)
	r.entries += len(entries)
	return entries, err
}

func meteredReplica(w *testEnv) (*testEnv, *meteredReader) {
	reader := &meteredReader{Reader: w.Trail}
	return w.Replica(func(cfg *console.Config) { cfg.Client.AuditReader = reader }), reader
}

func TestIdleOverviewReadsNoMoreAfterManyRedrives(t *testing.T) {
	t.Parallel()
	for _, redrives := range []int{10, 10_000} {
		t.Run(fmt.Sprint(redrives), func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				watcher, reader := meteredReplica(w)
				proposePaid(w)
				for i := range redrives {
					time.Sleep(time.Millisecond)
					basetest.Must(t, w.Trail.Append(t.Context(), []audit.Entry{{
						ID: fmt.Sprint(i), Time: time.Now(), Operation: "refund", KeyHash: fmt.Sprint(i),
						Event: "redrive", Outcome: "intended", Operator: "dan",
					}}))
				}
				for range 3 {
					advanceTime(10 * time.Second)
					reader.entries = 0
					watcher.OpenPage("./").WantHTML("Waiting for approval", paidReason)
				}
				basetest.WantEqual(t, "entries that the last poll read", reader.entries, 10)

				openAs(w.Replica(slowClock(25*time.Second)), "ann").Submit("Withdraw")
				advanceTime(10 * time.Second)
				watcher.OpenPage("./").WantAbsent("Waiting for approval")
			}, requireApproval)
		})
	}
}

// Rule 10.
func TestOverviewSaysWhenItCannotReadTheProposals(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", endedAs(store.StateCompleted))
		watcher, reader := meteredReplica(w)
		reader.err = consoletest.ErrDown
		watcher.OpenPage("./").WantHTML("Cannot tell what needs you", "Proposals may be missing")
	}, requireApproval)
}

// appendEarlierEntry stores an entry for order-17 as releases did before entries had a Proposal.
func appendEarlierEntry(t *testing.T, w *testEnv, event, operator, reason string) {
	advanceTime(time.Second)
	var e audit.Entry
	basetest.Must(t, json.Unmarshal(fmt.Appendf(nil,
		`{"id":"0%s","time":%q,"operation":"refund","key_hash":%q,"event":%q,"from":"unknown","to":"unknown",`+
			`"outcome":"intended","operator":%q,"reason":%q,"step":"pay-back"}`,
		event+operator, time.Now().UTC().Format(time.RFC3339Nano), consoletest.RefundKey("order-17").Hash(),
		event, operator, reason), &e))
	basetest.Must(t, w.Trail.Append(t.Context(), []audit.Entry{e}))
}

func TestEntriesOfAnEarlierReleaseAreDisplayed(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		appendEarlierEntry(t, w, "propose_terminate", "ann", "canceled")
		appendEarlierEntry(t, w, "withdraw_proposal", "ann", "proposed by ann: canceled")
		appendEarlierEntry(t, w, "propose_redrive", "bob", "fixed")
		appendEarlierEntry(t, w, "reject_proposal", "cy", "not yet (proposed by bob: fixed)")
		openAs(w, "dee").WantAbsent(">Approve<").
			WantHTML("Proposed terminating", "Withdrew a proposal", "Proposed a redrive", "Rejected a proposal").
			Click("Decisions").
			WantHTML("Rejected a proposal", "not yet", "Proposed a redrive", "Withdrew", "Proposed terminating")
	}, requireApproval)
}

func TestProposalOfAnEarlierReleaseBlocksButCannotBeApproved(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		appendEarlierEntry(t, w, "propose_resolve", "ann", paidReason)
		w.OpenPage("./").WantHTML("Waiting for approval", "order-17", paidReason)
		openAs(w, "cy").WantHTML("ann proposes", paidReason, "An earlier release").WantAbsent(">Approve<")
		proposeRetry(w).WantHTML("in conflict")
		openAs(w, "ann").Submit("Withdraw")
		openAs(w, "cy").WantHTML(paidReason, "withdrawn").Submit("Approve").WantHTML("Done")
	}, requireApproval)
}

// During a rolling deploy, the earlier release tells its operator that the proposal has been stopped.
func TestRejectionByAnEarlierReleaseStopsAnApproval(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		proposeRetry(w)
		approver := openAs(w, "cy")
		appendEarlierEntry(t, w, "reject_proposal", "ann", "it is paid (proposed by bob: "+unpaidReason+")")
		approver.Submit("Approve").WantHTML("must propose it again")
		w.WantState(store.StateUnknown, "order-17")
		proposeRetry(w)
		openAs(w, "cy").Submit("Approve").WantHTML("Done")
	}, requireApproval)
}
