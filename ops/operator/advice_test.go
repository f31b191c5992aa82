package operator_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func TestAdviceOffersOnlyWhatTheRulesAllow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const answers = "[resolve release fail]"
		past, soon := time.Now().Add(-2*time.Hour), time.Now().Add(time.Minute)
		declined, harmless := dedupe.Permanent(errDown), dedupe.NotCommitted(errDown)
		forget := operator.Decision{Verb: operator.VerbForget}
		var d *operator.Desk
		var r store.Record
		for i, c := range []struct {
			outcome error
			change  func()
			cause   operator.Cause
			verbs   string
		}{
			{errDown, func() {}, operator.CauseUnknown, answers},
			{errDown, func() { r.TakenUntil = soon }, operator.CauseAsking, answers},
			{errDown, func() { r.TakenUntil, r.AttentionAt = soon, past }, operator.CauseUnknown, answers},
			{errDown, func() { r.State = store.StateInProgress }, operator.CauseRetrying, "[]"},
			{
				errDown, func() { r.State, r.ClaimedAt, r.LockedUntil = store.StateInProgress, past, past },
				operator.CauseAbandoned, answers,
			},
			{harmless, func() {}, operator.CauseExhausted, "[redrive release dismiss]"},
			{harmless, func() { r.Role = store.RoleAccept }, operator.CauseExhausted, "[release dismiss]"},
			{harmless, func() { r = must(d.Plan(r, forget)).After }, operator.CauseExhausted, "[redrive dismiss]"},
			{declined, func() {}, operator.CauseNone, "[redrive release]"},
			{declined, func() { r.Role = store.RoleAccept }, operator.CauseNone, "[release]"},
			{nil, func() {}, operator.CauseNone, "[]"},
			{nil, func() { r.Outgoing = 1 }, operator.CauseUnsent, "[dismiss]"},
		} {
			d, r = newDesk(c.outcome)
			c.change()
			advice := d.Advise(r)
			var verbs []operator.Verb
			for _, choice := range advice.Choices {
				verbs = append(verbs, choice.Verb)
				plan, err := d.Plan(r, operator.Decision{Verb: choice.Verb})
				if choice.Verb != operator.VerbRedrive && (err != nil || plan.Then != choice.Then) {
					t.Errorf("case %d, %s: got %q, %v, want %q", i, choice.Verb, plan.Then, err, choice.Then)
				}
			}
			if advice.Cause != c.cause || fmt.Sprint(verbs) != c.verbs || len(advice.Text) == 0 {
				t.Errorf("case %d: got %+v, want %s and %s", i, advice, c.cause, c.verbs)
			}
		}
	})
}
