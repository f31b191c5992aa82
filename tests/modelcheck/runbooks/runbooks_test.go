package runbooks_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/tests/modelcheck/runbooks"
)

func TestMain(m *testing.M) {
	basetest.ReduceGC()
	m.Run()
}

func search(
	t *testing.T, w runbooks.Scenario, tools runbooks.TriageClientWrapper, stopAt ...runbooks.Invariant,
) (found runbooks.SearchResult) {
	synctest.Test(t, func(*testing.T) { found = runbooks.Search(w, tools, stopAt...) })
	return found
}

// everyConsumer returns a scenario with the given bounds for each recovery and handler.
func everyConsumer(w runbooks.Scenario) (all []runbooks.Scenario) {
	for _, w.Handler = range []runbooks.HandlerKind{runbooks.Call, runbooks.TwoSteps} {
		for _, w.Recovery = range []runbooks.Recovery{
			runbooks.SameKey, runbooks.Lookup, runbooks.Void, runbooks.AtMostOnce,
		} {
			if !w.LateSearch || w.Recovery == runbooks.Lookup || w.Recovery == runbooks.Void {
				all = append(all, w)
			}
		}
	}
	return all
}

// requireInvariantsHold fails the test on any counterexample other than the known limitation covered by
// TestRestoreAfterLateDeclineCanLeaveRecordCompletedButUnpaid.
func requireInvariantsHold(t *testing.T, w runbooks.Scenario) (states int) {
	t.Helper()
	found := search(t, w, runbooks.UnmodifiedClient)
	for _, c := range found.Counterexamples {
		known := w.Recovery == runbooks.SameKey &&
			slices.Equal(c.Broken, []runbooks.Invariant{runbooks.CompletedIsPaidAfterLostRetry})
		if !known {
			t.Fatalf("the real code violates an invariant in %+v:\n%s", w, c)
		}
	}
	if found.States == 0 {
		t.Fatalf("got no states in %+v, want at least one", w)
	}
	return found.States
}

func TestInvariantsHoldWhenOperatorsFollowRunbooks(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	usual := []runbooks.Scenario{
		{Decisions: 2, Faults: 1, WithKeyList: true},
		{Decisions: 1, Faults: 1, Restore: true},
		{Decisions: 2, Faults: 1, WithKeyList: true, LateSearch: true},
	}
	exhaustive := []runbooks.Scenario{
		{Decisions: 5, Faults: 2, WithKeyList: true},
		{Decisions: 2, Faults: 2, Restore: true},
		{Decisions: 4, Faults: 1, Restore: true},
		{Decisions: 2, Faults: 1, Restore: true, WithKeyList: true},
		{Decisions: 4, Faults: 2, WithKeyList: true, LateSearch: true},
	}
	for _, bounds := range basetest.UsualOrExhaustive(usual, exhaustive) {
		t.Run(describe(bounds), func(t *testing.T) {
			t.Parallel()
			states := 0
			for _, w := range everyConsumer(bounds) {
				states += requireInvariantsHold(t, w)
			}
			verdict := "holds"
			if bounds.Restore {
				verdict = "no new counterexample"
			}
			basetest.AddSummaryLine(t, "%11d  states of operators, %s: %s", states, describe(bounds), verdict)
			t.Logf("%d states", states)
		})
	}
}

func describe(w runbooks.Scenario) string {
	text := fmt.Sprintf("decisions %d, faults %d", w.Decisions, w.Faults)
	if w.WithKeyList {
		text += ", a list"
	}
	if w.Restore {
		text += ", a restore"
	}
	if w.LateSearch {
		text += ", a late search"
	}
	return text
}

// If the search stops finding this history, delete CompletedIsPaidAfterLostRetry and its paragraph in the docs.
func TestRestoreAfterLateDeclineCanLeaveRecordCompletedButUnpaid(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	w := runbooks.Scenario{Recovery: runbooks.SameKey, Handler: runbooks.Call, Decisions: 2, Faults: 2, Restore: true}
	want := []string{
		"delivery: refund is declined",
		"backup",
		"allow-retry",
		"delivery",
		"the provider declines the pending payment",
		"restore",
		"allow-retry",
		"delivery",
	}
	if got := requireBroken(t, w, runbooks.UnmodifiedClient,
		runbooks.CompletedIsPaidAfterLostRetry); !slices.Equal(got.History,
		want) {
		t.Errorf("the shortest history is %q, want %q", got.History, want)
	}
}

// It takes three decisions to retry an imported record twice, with a restore in between that loses the first payment.
func TestSecondRetryOfAnImportedRecordGetsNewKeys(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	requireInvariantsHold(t, runbooks.Scenario{Recovery: runbooks.SameKey, Decisions: 3, Faults: 1, Restore: true})
}

// This guards against a search that passes vacuously, because the real code rejects every command or one of the model's
// preconditions is never true.
func TestSearchReachesEveryPossibleEvent(t *testing.T) {
	t.Parallel()
	counts := map[string]int{}
	for _, w := range []runbooks.Scenario{
		{Recovery: runbooks.SameKey, Handler: runbooks.Call, Decisions: 1, Faults: 1, Restore: true},
		{Recovery: runbooks.Lookup, Handler: runbooks.TwoSteps, Decisions: 2, Faults: 1, WithKeyList: true},
		{Recovery: runbooks.Lookup, Handler: runbooks.Call, Decisions: 1, Faults: 1, LateSearch: true},
	} {
		for name, n := range search(t, w, runbooks.UnmodifiedClient).Events {
			counts[name] += n
		}
	}
	impossible := []string{
		// The real code rejects these.
		"allow-retry, to pay a second time",
		"allow-retry --keys --state completed",
		"allow-retry --keys --state declined",
		"allow-retry --keys --state enqueued",
		"allow-retry --keys --state not_seen",
		"allow-retry --keys --state in_progress",
		"resolve --keys --state in_progress",
		"resolve --keys --state completed",
		"resolve --keys --state declined",
		"resolve --keys --state enqueued",
		// A key that the provider has paid is never in these states.
		"resolve --keys --state not_seen",
		"resolve --keys --state failed",
		"resolve --keys --state terminated",
		// In these scenarios, a paid key that has used up its attempts is unknown.
		"resolve --keys --state exhausted",
	}
	for name, n := range counts {
		if (n == 0) != slices.Contains(impossible, name) {
			t.Errorf("event %q occurred %d times, want 0 if and only if it is listed as impossible", name, n)
		}
	}
}

// requireBroken returns the shortest history that violates inv, and fails the test if there is none.
func requireBroken(
	t *testing.T, w runbooks.Scenario, tools runbooks.TriageClientWrapper, inv runbooks.Invariant,
) runbooks.Counterexample {
	t.Helper()
	all := search(t, w, tools, inv).Counterexamples
	i := slices.IndexFunc(all, func(c runbooks.Counterexample) bool { return slices.Contains(c.Broken, inv) })
	if i < 0 {
		t.Fatalf("got no counterexample, want a violation of: %s", inv)
	}
	t.Logf("\n%s", all[i])
	return all[i]
}
