package console

import (
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/store"
)

// droppedSteps returns the steps that only the audit trail still knows. The trail may lag or lose entries. So it is
// believed only about a step that has ended for good, or where the record itself rules out an effect.
func droppedSteps(rec store.Record, events []event) []oncall.Step {
	return slices.DeleteFunc(lastSteps(events), func(s oncall.Step) bool {
		switch {
		case slices.ContainsFunc(rec.Marks, func(m store.Mark) bool { return m.Step == s.Step }):
			return true
		case s.Status == oncall.NoEffect:
			return rec.State != store.StateRetryable || rec.MayHaveEffect
		}
		return !rec.Finished() || s.Status == "in doubt"
	})
}

// lastSteps returns the last report of each step. The trail has a provider's id only if a person gave it.
func lastSteps(events []event) (steps []oncall.Step) {
	note := func(name, status, id string) {
		steps = slices.DeleteFunc(steps, func(s oncall.Step) bool { return s.Step == name })
		steps = append(steps, oncall.Step{Mark: store.Mark{Step: name}, Status: status, ProviderID: id})
	}
	for _, e := range events {
		if e.beginsAttempt() && e.From == store.StateAbsent.String() {
			steps = nil // They belong to an earlier record with this key.
		}
		for _, step := range e.Steps {
			note(step.Name, stepStatus(step), "")
		}
		if e.Error == "" && e.Outcome == dedupe.OutcomeApplied.String() && e.Answer == decision.AnswerFinished {
			note(e.Step, "finished", e.ProviderID)
		}
	}
	return steps
}
