package triage_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

func TestWaitForTheSearchShowsItsDeadlineAndWhatARetrySkips(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOutAtSlowBank("a")
		time.Sleep(3 * time.Hour)
		resendAt := time.Now().Add(time.Hour).UTC()
		rec := must(engine.FromClient(b.Dedupe).ApplyEvent(t.Context(), b.load("a"), rules.Hold{ResendAt: resendAt}))
		time.Sleep(18 * time.Minute)

		advice, deadline := b.Advise(rec), resendAt.Format(time.RFC3339)
		for what, text := range map[string]string{
			"advice": fmt.Sprint(advice.Text), "summary": b.DescribeWait(rec),
			"history": fmt.Sprint(triage.DescribeHistory(rec.History)),
		} {
			if !strings.Contains(text, deadline) || strings.Contains(text, "calls") {
				t.Errorf("%s: got %q, want the deadline %s, and nothing about other calls", what, text, deadline)
			}
		}
		if got := b.StatusText(rec); got != "unknown, not found yet" || advice.Cause.NeedsAttention() {
			t.Errorf("got %q and cause %d, want a wait that needs no attention", got, advice.Cause)
		}
		plan := must(b.PlanDecision(rec, triage.Decision{Action: triage.ActionAllowRetry, By: ann}))
		if !strings.Contains(plan.Warning, "42m0s") {
			t.Errorf("got the warning %q, want it to say that 42 minutes are skipped", plan.Warning)
		}
	})
}

func TestHistoryOmitsADeadlineThatAnOlderWorkerDropped(t *testing.T) {
	t.Parallel()
	got := triage.DescribeHistory([]store.HistoryEntry{{Event: rules.HistorySearchMayLag}})[0].Text
	if !strings.HasSuffix(got, "its resend had to wait") {
		t.Errorf("got %q, want no time", got)
	}
}

func TestBulkRetryWarnsOnceOfTheWaitsThatItSkips(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		ids := []string{"a", "b", "c"}
		for _, id := range ids {
			b.timeOutAtSlowBank(id)
		}
		time.Sleep(3 * time.Hour)
		list := listOf(dedupe.StateUnknown, ids...)
		shared := map[string]bool{}
		for i, id := range ids {
			hold := rules.Hold{ResendAt: time.Now().Add(time.Duration(i+1) * 10 * time.Minute)}
			rec := must(engine.FromClient(b.Dedupe).ApplyEvent(t.Context(), b.load(id), hold))
			plan := must(b.PlanOneOfMany(rec, retryAll))
			shared[plan.Warning] = true
			if want := fmt.Sprintf("skips the last %d0m0s", i+1); !strings.Contains(plan.Consequence, want) {
				t.Errorf("got the consequence %q, want %q", plan.Consequence, want)
			}
		}
		if len(shared) != 1 {
			t.Errorf("got %d warnings for the console's rows, want 1", len(shared))
		}
		got := must(b.PlanBulk(t.Context(), list, retryAll, triage.RateAndProgressOptions{})).Warnings
		if len(got) != 1 || !strings.Contains(got[0], "For 3 of these operations, a decision now skips up to 30m0s") ||
			!strings.Contains(got[0], lagWarning) {
			t.Errorf("got %q, want one warning with the count and the longest wait", got)
		}
	})
}
