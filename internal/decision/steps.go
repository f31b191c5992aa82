package decision

import (
	"strings"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// MayHaveStepsLeft reports whether completing the operation by hand could skip a step.
//
// A handler of steps, or a Call, has steps even before its first mark. A plain handler under AtLeastOnce does not mark
// its first step, so there a record without marks proves nothing.
func MayHaveStepsLeft(rec store.Record) bool {
	hasSteps := len(rec.Marks) > 0 || rec.Handler != store.HandlerPlain
	mayHideAStep := rec.Mode == store.Rerun && !rec.Transactional
	return rec.State != store.StateCompleted && (hasSteps || mayHideAStep)
}

// Refused reports whether the provider has refused the interrupted step after a doubt.
// A person who allows a retry then makes that refusal a decline.
func Refused(rec store.Record) bool {
	step, _ := rec.Interrupted()
	return step.Text != ""
}

// TheStep names a step in a sentence.
func TheStep(m store.Mark) string { return "step “" + m.Step + "”" }

// HalfDone returns a sentence that names the finished steps, or "" unless the operation is half done.
func HalfDone(rec store.Record) string {
	if !rec.HalfDone() {
		return ""
	}
	var names []string
	for _, m := range rec.Marks {
		if m.State == store.StepFinished {
			names = append(names, "“"+m.Step+"”")
		}
	}
	return "It is half done: " + strings.Join(names, ", ") + " took effect."
}

// noteAnswer adds to an entry what a decision says about the interrupted step.
func noteAnswer(e *audit.Entry, before store.Record, ev rules.Event) {
	step, interrupted := before.Interrupted()
	answer, ok := ev.(rules.Resolve)
	if !ok || !interrupted || answer.To == store.StateCompleted {
		return
	}
	e.Step, e.Answer = step.Step, AnswerNoEffect
	if answer.Happened {
		e.Answer, e.ProviderID = AnswerFinished, strings.ToValidUTF8(answer.ID, "")
	} else if answer.To == store.StateRetryable && Refused(before) {
		e.Answer = AnswerDeclined
	}
}
