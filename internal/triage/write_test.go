package triage_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

func TestResolveRefusesAResultThatCannotBeStored(t *testing.T) {
	t.Parallel()
	client, rec := newClient(errDown)
	dec := triage.Decision{
		Action: triage.ActionResolve, By: ann, Revision: rec.Revision, SkipSteps: true,
		Result: &dedupe.Result{Body: make([]byte, 300<<10)},
	}
	if _, err := client.Decide(t.Context(), rec, dec); err == nil || !strings.Contains(err.Error(), "too_large") {
		t.Errorf("got %v, want an error that says why the result cannot be stored", err)
	}
	wantState(t, client, rec.State)

	dec.Result = nil
	must(client.Decide(t.Context(), rec, dec))
	wantState(t, client, store.StateCompleted)
}
