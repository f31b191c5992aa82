package consoletest

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// An AuditTable stores audit entries and reads them back.
type AuditTable interface {
	audit.Sink
	audit.Reader
}

// RunProposalTests checks that proposals survive a restart and that two replicas share them. Each test gets a new,
// empty table from create.
func RunProposalTests(t *testing.T, create func(*testing.T) AuditTable) {
	for name, test := range map[string]func(*testing.T, *Harness){
		"a proposal is approved after a restart":        testApprovalAfterRestart,
		"a reported payment blocks the other replica":   testReportBlocksOtherReplica,
		"a rejection stops the other replica":           testRejectionStopsOtherReplica,
		"a keyless redrive is approved after a restart": testKeylessRedriveAfterRestart,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			table := create(t)
			h := New(t, func(cfg *console.Config) {
				cfg.RequireApproval = true
				cfg.Client.AuditSink, cfg.Client.AuditReader = table, table
			})
			h.AddUnknownRefunds(restartID)
			test(t, h)
			wantNoRawKey(t, table)
		})
	}
}

func wantNoRawKey(t *testing.T, table AuditTable) {
	entries, err := table.Decisions(t.Context(), time.Time{})
	basetest.Must(t, err)
	stored, err := json.Marshal(entries)
	basetest.Must(t, err)
	if len(entries) == 0 || strings.Contains(string(stored), restartID) {
		t.Errorf("got the entries %s, want some, and none with the key %s", stored, restartID)
	}
}

func (h *Harness) openRefundAs(user string) BrowserPage {
	return h.NewTab(user, AllPermissions).Get("operation?id=" + url.QueryEscape(RefundKey(restartID).StoreID()))
}

func (h *Harness) proposeRetryAs(user string) {
	h.openRefundAs(user).Click("The step “pay-back” had no effect and should run again").
		Submit("Propose", "reason=not at the bank").WantHTML("<h1>Proposed")
}

func (h *Harness) proposePaymentAs(user string) BrowserPage {
	return h.openRefundAs(user).Click("The step “pay-back” took effect").
		Submit("Propose", "reason=it is paid", "provider-id=re_91", "no-provider-id=")
}

func testApprovalAfterRestart(t *testing.T, h *Harness) {
	h.proposePaymentAs("ann")
	h.Restart()
	h.NewTab("cy", AllPermissions).Get("./").WantHTML("Waiting for approval", restartID, "it is paid").
		Click(restartID).WantAbsent("conflict").WantHTML("re_91").Submit("Approve").WantHTML("<h1>Done")
	basetest.WantEqual(t, "provider id", h.LoadRecord(restartID).Steps[0].ProviderID, "re_91")
	h.Restart()
	h.OpenPage("./").WantAbsent("Waiting for approval")
}

func testReportBlocksOtherReplica(_ *testing.T, h *Harness) {
	other := h.Replica()
	h.proposeRetryAs("bob")
	approver := h.openRefundAs("cy")
	other.proposePaymentAs("ann").WantHTML("Proposed, in conflict")
	approver.Submit("Approve").WantHTML("nothing was changed")
	h.openRefundAs("cy").WantHTML("proposals conflict", "it is paid").WantAbsent(">Approve<")
	h.WantState(store.StateUnknown, restartID)
}

func testRejectionStopsOtherReplica(_ *testing.T, h *Harness) {
	other := h.Replica()
	h.proposeRetryAs("bob")
	approver := h.openRefundAs("cy")
	other.openRefundAs("ann").Submit("Reject", "reason=it is paid").WantHTML("the operation is unchanged")
	approver.Submit("Approve").WantHTML("rejected by ann", "it is paid")
	h.WantState(store.StateUnknown, restartID)
}

func testKeylessRedriveAfterRestart(t *testing.T, h *Harness) {
	preview := func(user string) BrowserPage {
		return h.NewTab(user, AllPermissions).Get("deadletters").Submit("Poll for messages").
			Submit("Preview the redrive")
	}
	h.Queue.AddMessage(memqueue.Message{Body: []byte("{}")})
	preview("bob").Submit("Propose", "reason=the worker is fixed")
	h.Restart()
	h.OpenPage("./").Click("Dead letter without a key").WantHTML("bob proposes", "the worker is fixed")
	preview("cy").Submit("Approve and redrive", "reason=checked").WantHTML("<h1>Done")
	basetest.WantEqual(t, "redriven", strings.Join(h.Queue.Sent, " "), "{}")
	h.Replica().OpenPage("./").WantAbsent("Waiting for approval")
}
