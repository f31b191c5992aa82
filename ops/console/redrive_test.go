package console_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/queue"
)

// A slowQueue hides its dead letters for a time, as SQS does, and takes a second to send one.
type slowQueue struct{ admin.Queue }

func (q slowQueue) OpenRedriver(ctx context.Context) (*admin.Redriver, error) {
	redriver, err := q.Queue.OpenRedriver(ctx)
	redriver.HoldTime = 15 * time.Minute
	var mu sync.Mutex // The fake's Send is not safe for concurrent use.
	send := redriver.Send
	redriver.Send = func(ctx context.Context, m *queue.Message) error {
		time.Sleep(time.Second)
		mu.Lock()
		defer mu.Unlock()
		return send(ctx, m)
	}
	return redriver, err
}

func withSlowQueue(c *console.Config) {
	c.Client.Queues["refund"] = slowQueue{c.Client.Queues["refund"]}
}

func addNumberedDeadLetters(w *testEnv, n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprintf("job-%02d", i))
	}
	w.Queue.AddDeadLetters(ids...)
	return ids
}

func TestRedriveSendsUnrelatedDeadLettersConcurrently(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		ids := addNumberedDeadLetters(w, 32)
		preview, start := previewRedrive(w), time.Now()
		report := preview.Submit("Redrive all 32", "reason=fixed", "count=32").WantHTML("32 done")
		basetest.WantEqual(t, "duration", time.Since(start), 2*time.Second)
		basetest.WantEqual(t, "redriven", fmt.Sprint(slices.Sorted(slices.Values(w.Queue.Sent))), fmt.Sprint(ids))
		byPosition := func(a, b string) int { return strings.Index(report.Body, a) - strings.Index(report.Body, b) }
		basetest.WantEqual(t, "the report is in order", slices.IsSortedFunc(ids, byPosition), true)
	}, withSlowQueue)
}

func TestConcurrentRedriveStopsAtAnErrorAndOffersTheRest(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addNumberedDeadLetters(w, 20)
		w.Queue.SendErr = consoletest.ErrDown
		report := previewRedrive(w).Submit("Redrive all 20", "reason=fixed", "count=20").
			WantHTML("16 error", "4 left")
		w.Queue.SendErr = nil
		report.Submit("Preview the rest").Submit("Redrive all 4", "count=4").WantHTML("4 done")
		w.OpenPage("deadletters").Submit("Preview the redrive").
			Submit("Redrive all 16", "reason=fixed", "count=16").WantHTML("16 done")
		basetest.WantEqual(t, "redriven", len(w.Queue.Sent), 20)
	}, withSlowQueue)
}

func TestRedriveKeepsOrderWithinAGroupAndPassesAChangedRecord(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Queue.AddDeadLetters("a", "changed", "b", "c")
		preview := previewRedrive(w)
		w.AddUnknownRefunds("changed")
		preview.Submit("Redrive all 4", "reason=fixed", "count=4").WantHTML("3 done, 1 skipped")
		wantSent(t, w, "[a b c]")
	}, withSlowQueue, onReceive(func(m *queue.Message) { m.Group = "account-1" }))
}

func TestEachApprovedRedriveIsAuditedWithItsOwnProposal(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Queue.AddDeadLetters("a", "b")
		list := receiveDeadLetters(w)
		for _, id := range []string{"a", "b"} {
			list.Click(id).Submit("Preview the redrive").Submit("Propose", "reason=ticket-"+id).WantHTML("Proposed")
		}
		var mu sync.Mutex
		reasons := map[string]string{}
		w.Trail.Before = func(e audit.Entry) error {
			mu.Lock()
			defer mu.Unlock()
			reasons[e.KeyHash] = e.Reason
			return nil
		}
		w.NewTab("bob", consoletest.AllPermissions).Get("deadletters").Submit("Preview the redrive").
			Submit("Approve and redrive all 2", "reason=checked", "count=2").WantHTML("2 done")
		for _, id := range []string{"a", "b"} {
			got := reasons[consoletest.RefundKey(id).Hash()]
			if !strings.HasPrefix(got, "checked (") || !strings.Contains(got, "ticket-"+id) {
				t.Errorf("%s: got the reason %q, want the approver's and then the proposer's", id, got)
			}
		}
	}, withSlowQueue, requireApproval)
}
