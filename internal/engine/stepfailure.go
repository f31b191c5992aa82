package engine

import (
	"context"
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// This file decides what may follow a step that has failed without a side effect. Once another step may have taken
// effect, the failed one counts as replaced and never runs again. That is right for a fallback, but would leave a payee
// unpaid if the handler had merely continued after the error, so a fallback has to declare itself.
//
// The record does not store which steps were fallbacks. If an earlier attempt has replaced a step, the step is skipped,
// and the rules admit only the recorded replacement, whether the handler calls it as a fallback or as a plain step.

// CauseStepRefused names a refused step in the log's alert and in the metrics. Users' alerts match it, so it must never
// change.
const CauseStepRefused = "step_refused"

// Fallback implements dedupe.Fallback. It is like [Operation.Step], but may follow a step that has just failed.
func (op *Operation) Fallback(ctx context.Context, name string, effect EffectFunc) (id string, _ error) {
	return op.runStep(ctx, name, true, effect)
}

// fallbackMisuseReason returns the reason that both a step and its fallback could take effect if the named step ran, or
// "" if they could not.
func (s *stepTracker) fallbackMisuseReason(name string, isFallback bool) string {
	switch {
	case slices.Contains(s.replaced, name):
		return fmt.Sprintf("the step %s has been replaced by another step, so it never runs again", name)
	// A handler that uses fallbacks for independent steps stops here on its first run, before it can skip a payee.
	case isFallback && s.lastCompleted:
		return fmt.Sprintf("the step %s has succeeded, so the fallback %s has nothing to replace; "+
			"call dedupe.Fallback only after an error, and dedupe.Step for a step that replaces no other",
			s.ended[len(s.ended)-1], name)
	}
	return ""
}

// checkFailedStepLocked returns an error if the named step would leave a failed step behind. After one refusal, it
// refuses every step of the attempt. Otherwise the refused step's own fallback would replace the failed step, or the
// handler could repeat the failed step and complete without the refused one.
func (op *Operation) checkFailedStepLocked(ctx context.Context, name string, isFallback bool) error {
	s := &op.steps
	if s.refusal != nil || s.failure == nil || slices.Contains(s.failed, name) {
		return s.refusal
	}
	failed := s.failed[len(s.failed)-1]
	switch item := loopItemID(failed); {
	case !isFallback:
		s.refusal = refusalOf(name, failed, s.failure, "change its dedupe.Step to dedupe.Fallback")
	// A loop that continues after an error may reach the next item's fallback without calling that item's first step.
	case item != "" && item != loopItemID(name) && failed != op.key.Operation:
		s.refusal = refusalOf(name, failed, s.failure, "note that its name must end with /"+item)
	default:
		return nil
	}
	op.reportRefusalLocked(ctx)
	return s.refusal
}

// refusalOf returns the error for a step that cannot follow a failed one. It does not wrap the failure, or the handler
// would blame the refused step for it. It keeps what decides the timing of the retry, because the handler may return
// only this error.
func refusalOf(refused, failed string, failure error, remedy string) error {
	err := NotCommitted(fmt.Errorf("dedupe: the step %[1]s cannot run because %[2]s has failed; "+
		"return the first error or, only if %[1]s replaces %[2]s, %[3]s; "+
		"see docs/steps.md#fall-back-to-a-second-provider", refused, failed, remedy))
	delay, unavailable := RetryDelayOf(failure)
	if unavailable {
		err = Unavailable(err)
	}
	if delay > 0 {
		err = RetryAfter(err, delay)
	}
	return err
}

// reportRefusalLocked pages, because the handler may have a fallback that can never run. However, it may just as well
// collect its steps' errors, which is harmless and looks the same, so a process pages only once per operation name.
func (op *Operation) reportRefusalLocked(ctx context.Context) {
	if interceptor, ok := op.engine.store.(TestStepInterceptor); ok {
		interceptor.StepRefused(op.steps.refusal)
	}
	if _, reported := op.engine.operationsWithRefusals.LoadOrStore(op.key.Operation, true); reported {
		return
	}
	op.steps.refusalPaged = true
	op.logger().ErrorContext(ctx, "the handler continued after a failed step",
		"alert", sentinel.AlertFailing, "cause", CauseStepRefused, "err", op.steps.refusal)
}

// PagesForRefusedStep reports whether the transition that is being observed with ctx ends the attempt whose refused
// step raised the alert.
func PagesForRefusedStep(ctx context.Context) bool {
	details, _ := ctx.Value(attemptDetailsKey{}).(attemptDetails)
	return details.refusalPaged
}
