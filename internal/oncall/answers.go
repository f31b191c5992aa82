package oncall

import (
	"strings"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// This file words the answers to a doubt. Each names its subject, because finished steps have had an effect.

// inQuestion names what may have taken effect.
func inQuestion(rec store.Record) string {
	if step, ok := rec.Interrupted(); ok {
		return "the " + decision.TheStep(step)
	}
	if rec.HalfDone() {
		return "the rest of it"
	}
	return "it"
}

func (a *Advice) askProvider(rec store.Record) {
	if _, ok := rec.Interrupted(); ok {
		a.say("To resolve it yourself, look it up at the provider by the provider's key.")
	} else {
		a.say("To resolve it yourself, ask the provider what happened.")
	}
	if !rec.KeyExpiresAt.IsZero() {
		a.say("A provider may not list idempotency keys, or may forget them. So also search for the request itself.")
	}
	a.offerAnswers(rec)
}

// offerAnswers puts the completion last if a step was interrupted, because it skips the later steps.
func (a *Advice) offerAnswers(rec store.Record) {
	subject := inQuestion(rec)
	subject = strings.ToUpper(subject[:1]) + subject[1:]
	_, interrupted := rec.Interrupted()
	if interrupted {
		a.offer(operator.VerbFinishStep, subject+" took effect", decision.ThenFinished)
	} else {
		a.offerCompletion(rec)
	}
	switch {
	case decision.Refused(rec):
		a.offer(operator.VerbAllowRetry, subject+" had no effect, so its refusal stands", decision.ThenRetryable(rec))
	case rules.RefusedPlain(&rec):
		a.offer(operator.VerbAllowRetry, subject+" had no effect, and the deployed handler still calls the same steps",
			decision.ThenRetryable(rec))
	case rec.State != store.StateRetryable:
		a.offer(operator.VerbAllowRetry, subject+" had no effect and should run again", decision.ThenRetryable(rec))
	}
	a.offer(operator.VerbFail, subject+" had no effect and must never run", decision.ThenFailed)
	if interrupted {
		a.offerCompletion(rec)
	}
}

func (a *Advice) offerCompletion(rec store.Record) {
	when := "It took effect"
	if decision.MayHaveStepsLeft(rec) {
		when = "The whole operation is done, so skip any further steps"
	}
	a.offer(operator.VerbResolve, when, decision.ThenResolved(rec))
}
