package console_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// addCompletions adds n evenly spaced completion entries to the audit trail, ending at the current time.
func addCompletions(t *testing.T, w *testEnv, tenant string, n int, apart time.Duration) {
	t.Helper()
	for i := range n {
		key := dedupe.Key{Tenant: tenant, Operation: "refund", ID: fmt.Sprint(tenant, "-", i)}
		basetest.Must(t, w.Trail.Append(t.Context(), []audit.Entry{{
			Time: time.Now().Add(time.Duration(i+1-n) * apart), Event: "complete", From: "in_progress", To: "completed",
			Tenant: tenant, Operation: "refund", KeyHash: key.Hash(), Key: key.ID, Duration: 1500 * time.Millisecond,
		}}))
	}
}

func countHTML(state, n string) string {
	return "<small>" + state + "</small> <strong>" + n + "</strong>"
}

func TestOverviewShowsActivityWhenNothingNeedsAttention(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addCompletions(t, w, "acme", 100, time.Hour/2) // 48 of these fall within the last 24 hours.
		w.OpenPage("").WantAbsent("acme-99")
		basetest.WantEqual(t, "reads during an incident", w.Trail.Reads.Load(), 0)
		advanceTime(time.Second)
		w.OpenPage(operation("order-17")).Click(consoletest.CompleteAllLabel).Submit("Resolve", "reason=paid")
		p := w.OpenPage("").WantHTML("Nothing needs you", countHTML("Completed", "49"), countHTML("Unknown", "1"),
			countHTML("Failed", "0"), "per 30 min", "order-17", "Decided by ann", "acme-99", "1.5 s")
		p.WantAbsent("acme-90").WantAbsent("not shown").Click("See more").WantHTML("acme-52").WantAbsent("acme-51")
	})
}

func TestActivityTotalsDescribePastEvents(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		basetest.Must(t, w.Trail.Append(t.Context(), []audit.Entry{{
			Time: time.Now(), Event: "fail", From: "in_progress", To: "exhausted", Operation: "refund", KeyHash: "a",
		}}))
		w.OpenPage("activity").WantHTML("<strong>1</strong> <span>ran out of attempts</span>")
	})
}

func TestEachOutcomeHasItsOwnColorInTheLegend(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		for _, state := range []string{"exhausted", "partial"} { // The legend always shows the other states.
			basetest.Must(t, w.Trail.Append(t.Context(), []audit.Entry{{
				Time: time.Now(), Event: "fail", From: "in_progress", To: state, Operation: "refund", KeyHash: state,
			}}))
		}
		css := w.OpenPage("assets/base.css").Body + w.OpenPage("assets/activity.css").Body
		colorOfClass := map[string]string{}
		for _, rule := range regexp.MustCompile(`\.(\w+) \{ --tone: ([^;]+)`).FindAllStringSubmatch(css, -1) {
			colorOfClass[rule[1]] = rule[2]
		}
		colors := map[string]bool{}
		legend := regexp.MustCompile(`class="(\w*)" href="activity\?state=`)
		for _, total := range legend.FindAllStringSubmatch(w.OpenPage("activity").Body, -1) {
			colors[colorOfClass[total[1]]] = true
		}
		basetest.WantEqual(t, "colors", len(colors), 8)
	})
}

// The activity page reads no records, and all open tabs share one read of the audit trail (rules 1 and 3).
func TestTabsShareOneReadOfTheActivity(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		for _, ref := range []string{"activity", "activity?state=failed", "activity?q=order"} {
			w.OpenPage(ref)
		}
		basetest.WantEqual(t, "reads", w.Trail.Reads.Load(), 1)
		basetest.WantEqual(t, "records read", w.Store.Loads.Load(), 0)
		advanceTime(11 * time.Second)
		w.Trail.Down = true
		w.OpenPage("activity").WantHTML("could not be read: the server is down").WantAbsent("no outcomes")
	})
}

func TestActivityPageReportsTruncation(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		advanceTime(time.Hour)
		addCompletions(t, w, "acme", 2500, 100*time.Millisecond)
		w.OpenPage("activity").WantHTML(countHTML("Completed", "2,000"), `class="unread"`, "Up to 50 per 5 s",
			"Activity before 00:56:40 UTC is not shown", "1,950 more")
	})
}

func TestActivityIsLimitedToScope(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addCompletions(t, w, "acme", 2, time.Second)
		addCompletions(t, w, "other", 3, time.Second)
		w.OpenPage("").WantHTML(countHTML("Completed", "2"), countHTML("Unknown", "0"), "acme-1").WantAbsent("other-")
		w.OpenPage("activity?q=other-1").WantHTML("No operation").WantAbsent(">other-1")
		hash := dedupe.Key{Tenant: "other", Operation: "refund", ID: "other-1"}.Hash()
		for _, tenant := range []string{"other", "acme", ""} {
			p := w.OpenPage("history?operation=refund&tenant=" + tenant + "&hash=" + hash).WantAbsent("other-1")
			basetest.WantEqual(t, "as "+tenant, p.Status, http.StatusNotFound)
		}
		advanceTime(time.Minute)
		addCompletions(t, w, "other", 2001, time.Millisecond)
		w.OpenPage("activity").WantHTML("is not shown or counted").WantAbsent("no outcomes").WantAbsent("other-")
	}, func(c *console.Config) { c.Scope.Tenant = "acme" })
}

func TestActivityPageExplainsMissingConfiguration(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.OpenPage("activity").WantHTML("set <code>IncludeDetails</code>")
		advanceTime(25 * time.Hour)
		w.OpenPage("activity").WantHTML("no outcomes from the last day", "Trail.Observe")
		w.Config.Client.AuditReader = nil
		w.OpenPage("activity").WantHTML("needs an audit trail", "--audit-table")
	})
}

func TestRowWithOnlyAKeyHashLinksToTimeline(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.RunRefund("order-16", nil)
		p := w.OpenPage("activity").WantAbsent("order-1")
		p.Click("hash:"+consoletest.RefundKey("order-17").Hash()).WantHTML("<h1>order-17", "Ask the provider")
		p.Click("hash:"+consoletest.RefundKey("order-16").Hash()).
			WantHTML("only the hash", "“pay-back” (outcome: completed)").
			WantHTML("Find the record").WantAbsent("order-16").Click("Search by hash").WantHTML("Scan the table")
	})
}

func TestTimelineShowsEveryAttemptEvenAfterRecordIsDeleted(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Trail.Details = true
		key := consoletest.RefundKey("payout-1")
		payout := consoletest.ThreeStepPayout{Dedupe: w.Config.Client.Dedupe, Key: key, Recovery: dedupe.AtMostOnce()}
		payout.RunOnce(t.Context(), dedupe.NotCommitted(errors.New("bank: <closed>")))
		advanceTime(time.Minute + 123*time.Millisecond)
		payout.RunOnce(t.Context(), nil)
		story := []string{
			"12.50 <b>EUR", "Attempt 1", "“reserve” (outcome: completed)", "“transfer” (outcome: tried, no effect)",
			"bank: <closed>", "Attempt 2", "<span>2000-01-01T</span>00:01:00.123<span>Z</span>",
			"“transfer” (outcome: completed)", "“notify” (outcome: completed)", "The operation completed",
		}
		p := w.OpenPage("activity").WantHTML("An earlier attempt: bank").WantAbsent("<code>IncludeDetails")
		p.Get("activity?q=12.50").WantHTML("payout-1").WantAbsent("hash:")
		p.Get("activity?state=retryable").WantHTML("payout-1").Get("activity?state=failed").WantAbsent("payout-1")
		p.Click("payout-1").WantHTML("Search logs for").WantAbsent("set IncludeDetails").WantHTML(story...)
		w.Store.Delete(key)
		p.Click("payout-1").WantHTML("The store has no record").WantHTML(story...)
		w.OpenPage(operation("order-17")).WantHTML("set IncludeDetails")
	})
}

func TestStepsDroppedFromRecordAreShownFromAuditTrail(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		key := consoletest.RefundKey("payout-1")
		payout := consoletest.ThreeStepPayout{Dedupe: w.Config.Client.Dedupe, Key: key, Recovery: dedupe.AtMostOnce()}
		payout.RunOnce(t.Context(), dedupe.NotCommitted(errors.New("bank: 503")))
		advanceTime(time.Minute)
		w.OpenPage(operation("payout-1")).WantHTML("<strong>reserve<", ">Completed<", "<strong>transfer<",
			"Tried, no effect")
		// Simulate an attempt that is missing from the audit trail.
		w.EditRecord("payout-1", func(rec *store.Record) { rec.UnknownEffect = store.UnknownEffectOpen })
		w.OpenPage(operation("payout-1")).WantAbsent("Tried, no effect")
		w.EditRecord("payout-1", func(rec *store.Record) {
			rec.UnknownEffect = store.UnknownEffectNone
			rec.Retry.Attempt = 0
		})
		payout.RunOnce(t.Context(), nil)
		advanceTime(time.Minute)
		w.OpenPage(operation("payout-1")).WantAbsent("Tried, no effect").
			WantHTML("<strong>reserve<", "<strong>transfer<", "<strong>notify<", "Attempt 2", "Attempts</dt><dd>2<")
	})
}

func TestTimelineKeepsStepsOfCrashedWorker(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", func(rec *store.Record) {
			rec.Key.ID, rec.State, rec.Attention.Reasons = "order-18", store.StateInProgress, 0
		})
		advanceTime(time.Hour)
		w.RunRefund("order-18", nil)
		w.Store.Delete(consoletest.RefundKey("order-18"))
		w.OpenPage("activity").Click("hash:"+consoletest.RefundKey("order-18").Hash()).
			WantHTML("“pay-back” (outcome: unknown)", "lease had expired")
	})
}

func TestCaughtDeclineDoesNotLookLikeASuccess(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Trail.Details = true
		key := consoletest.RefundKey("order-99")
		_, err := dedupe.Do(t.Context(), w.Config.Client.Dedupe, key, []byte("{}"), dedupe.AtMostOnce(),
			dedupetest.HandlerSucceedingDespiteDecline)
		basetest.Must(t, err)
		w.OpenPage("operation?id="+url.QueryEscape(key.StoreID())).WantAbsent("took effect").
			WantHTML(`class="badge bad">Declined<`, dedupetest.DeclineReason, "The last step was declined")
		w.OpenPage("activity?state=declined").WantHTML("Declined: 1", "order-99").WantAbsent("took effect")
		w.OpenPage("activity?state=completed").WantAbsent("order-99")
	})
}
