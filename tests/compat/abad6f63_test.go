package compat_test

import (
	"testing"
	"testing/synctest"
)

func TestPayoutsOfAbad6f63FinishOnceAndKeepTheirHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := openPayouts(t, "abad6f63/payouts.json")
		p.resumeWithDo(t, p.lookup("pay", "book"), p.payAndBook)
		p.wantOutcomes(t, map[string]string{
			"found": "completed [pay book]", "retried": "completed [pay book]", "waiting": "completed [pay book]",
			"exhausted": "completed [pay book]", "declined": "failed []", "terminated": "terminated [pay]",
			"unknown-paid": "completed [pay book]", "unknown-unpaid": "completed [pay book]",
		})
		for id, history := range p.History {
			if len(history) == 0 {
				t.Errorf("%s: got no pinned history", id)
			}
		}
	})
}

func TestDeadLettersOfAbad6f63AreRedrivenUnderTheirOwnIDs(t *testing.T) {
	t.Parallel()
	wantPinnedIDs(t, readPinned[[]delivery](t, "abad6f63/dead-letters.json"))
}
