package console

import (
	"time"

	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file says in which attempt a step took effect. The record shows when that was, and the audit trail supplies the
// number under which the timeline lists the attempt.

// DescribeEffect returns a sentence about the attempt in which a step took effect, or "" if the record does not list
// the step as completed.
func (o operationPage) DescribeEffect(step store.Step) string {
	if step.State != store.StepCompleted {
		return ""
	}
	effect := triage.EffectOf(o.Record, step)
	attempt := o.Timeline.nameAttempt(step.Name, effect.AttemptAt)
	switch {
	case effect.Operator != "" && (effect.AttemptAt.IsZero() || effect.OrEarlier):
		return effect.Operator + " recorded that it took effect."
	case effect.Operator != "":
		return effect.Operator + " recorded that it took effect, in or after " + attempt + "."
	case effect.AttemptAt.IsZero():
		return "First started at " + formatUTC(step.StartedAt) + "."
	case effect.OrEarlier:
		return "Took effect in " + attempt + ", or in an earlier one."
	}
	return "Took effect in " + attempt + "."
}

// nameAttempt names the last attempt that ran the step, which the record shows to have been running at the given time.
// It gives that time instead of a number if the audit trail lacks the attempt's claim or its steps.
func (t operationTimeline) nameAttempt(step string, at time.Time) string {
	claims, running, found := 0, 0, 0
	for _, e := range t.Events {
		switch {
		case e.startsAttempt():
			claims++
			running = claims
		case e.IsOutcome():
			running = 0
		case e.Event == eventStep && e.Step == step && !e.Time.Before(at):
			found = running
		}
	}
	if found == 0 {
		return "the attempt that was running at " + formatUTC(at)
	}
	return "attempt " + formatNumber(found)
}

func formatUTC(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 UTC") }
