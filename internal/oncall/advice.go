package oncall

import (
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// Advice explains a record to the person on call.
//
// Invariants:
//   - Text is never empty. It claims only what the record shows, because the tools don't know the workers' settings.
//   - The rules allow each choice for this record. Its [operator.Plan] says whether it can pay again.
type Advice struct {
	Cause   Cause
	Text    []string // whole sentences, the most important first
	Choices []Choice // the usual next steps; empty if there is nothing to do

	// Setting is a line of Go that the Text refers to, or "". A person pastes it into a dedupe.Config.
	Setting string
	// InBulk means that [operator.Desk.PlanDismissal] takes the record, together with the other exhausted jobs.
	InBulk bool
}

// A Choice is one next step. The command line prints it as a command, and the console shows it as a button.
type Choice struct {
	Verb operator.Verb
	When string // the situation that calls for it, as a label
	Then string // its consequence, as a sentence
}

const (
	nothingToDo = "There is nothing to do."
	// A record does not say where its message is. It may still be in its queue.
	ifDeadLetter = "If its message is a dead letter"
	// This is the back-off from which [operator.Plan] estimates the Redelivery.
	whenItReturns = "A queued message returns by itself. " +
		"That takes about as long as it had waited before the decision, and at most about an hour."
)

// IfRestored warns a person who may let an operation run. A store cannot know that it comes from a backup, and that the
// operation went on afterwards.
const IfRestored = "If the store was restored or has failed over, first follow docs/restore.md: it may be paid by now."

// Advise says what a whole record means and what a person can do. It makes no call.
func (d Desk) Advise(rec store.Record) Advice {
	a := Advice{Cause: causeOf(rec, d.ledger().Rules(), d.ledger().Now())}
	switch rec.State {
	case store.StateUnknown:
		a.unknown(rec, d.ledger().Now())
	case store.StateInProgress:
		a.inProgress(rec, rec.LockedUntil.Add(d.ledger().Rules().SkewMargin), d.ledger().Now())
	case store.StateRetryable:
		a.retryable(rec)
		a.InBulk = decision.WhyNotInBulk(rec, d.ledger().Rules(), d.ledger().Now()) == ""
	case store.StateCompleted:
		a.completed(rec)
	case store.StateFailed:
		a.failed(rec)
	case store.StateAbsent:
		a.say("Nothing is stored under this key.")
	}
	if len(a.Choices) > 0 && !decision.NoEffectLeft(rec) {
		a.say(IfRestored)
	}
	return a
}

// say leaves out empty sentences.
func (a *Advice) say(sentences ...string) {
	a.Text = append(a.Text, slices.DeleteFunc(sentences, func(s string) bool { return s == "" })...)
}

func (a *Advice) offer(verb operator.Verb, when, then string) {
	a.Choices = append(a.Choices, Choice{verb, when, then})
}

func (a *Advice) offerRedrive(rec store.Record) {
	if decision.HasMessage(rec) {
		a.offer(VerbRedrive, ifDeadLetter, decision.ThenRedriven)
	}
}

func (a *Advice) offerNewKey(rec store.Record) {
	a.offer(operator.VerbAllowRetry, "The provider says it replays a cached error (a repeat is no proof)",
		decision.ThenRetryable(rec))
}

func (a *Advice) unknown(rec store.Record, now time.Time) {
	a.say("Nobody knows whether "+inQuestion(rec)+" took effect.", decision.HalfDone(rec))
	a.whoResolves(rec, now)
	if rec.MayHaveEffect && !rules.LostItsKey(&rec) {
		a.say("A retry was allowed before, and it ran again. The earlier attempt may still take effect.")
	}
	a.askProvider(rec)
}

func (a *Advice) inProgress(rec store.Record, takeover, now time.Time) {
	if a.Cause == CauseAbandoned {
		a.say("Its lease has ended, so its worker is dead or stalled.", decision.HalfDone(rec),
			"The next delivery or a reconciler normally takes over.")
		a.whoTakesOver(rec, now)
		a.askProvider(rec)
		return
	}
	if a.Cause == CauseRefused {
		a.say(refusedSince(rec), "A worker is trying it again.", "Look again when that attempt has ended.")
		return
	}
	a.say("A worker has claimed it.", nothingToDo,
		"If that worker has died, another can take over after "+moment(takeover)+".")
}

func moment(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func (a *Advice) retryable(rec store.Record) {
	if decision.Dismissed(rec) {
		a.dismissed(rec)
		return
	}
	if rules.DisallowedJob(&rec) || rules.DisallowedPlain(&rec) {
		a.otherHandler(rec)
		return
	}
	if a.Cause == CauseRefused {
		a.refused(rec)
		return
	}
	inDoubt := a.Cause.NeedsPerson() && decision.DoubtIsUnanswered(rec)
	if inDoubt {
		a.say("An earlier attempt may have taken effect.", "Ask the provider first.")
		a.offerAnswers(rec)
	}
	a.say(decision.HalfDone(rec))
	a.say(whenItRuns(rec, a.Cause)...)
	if !a.Cause.NeedsPerson() {
		return
	}
	a.offerRedrive(rec)
	if decision.RetryableWithoutEffect(rec) && !rec.FirstAttemptAt.IsZero() { // It has run since a retry was allowed.
		a.offerNewKey(rec)
	}
	switch {
	case !rec.HalfDone():
		a.offer(operator.VerbDismiss, "Nobody needs it any more", decision.ThenDismissed)
	case !inDoubt:
		a.offer(operator.VerbFail, "It must stop here, half done or compensated", decision.ThenFailed)
		a.offerCompletion(rec)
	}
}

func (a *Advice) dismissed(rec store.Record) {
	a.say("It was dismissed, and its record expires at "+moment(rec.ExpiresAt)+".", decision.HalfDone(rec))
	if decision.DoubtIsUnanswered(rec) {
		a.say("An earlier attempt may have taken effect.")
	}
	a.say("It still runs if its message or request arrives.")
}

// otherHandler is for a record whose steps the deployed handler could repeat. A redrive alone is refused again.
func (a *Advice) otherHandler(rec store.Record) {
	a.say("The deployed handler was refused, because it could repeat a step.", decision.HalfDone(rec))
	a.say("Deploy the handler and the recovery that began its steps.")
	if decision.HasMessage(rec) {
		a.offer(VerbRedrive, "If they are deployed again, and its message is a dead letter", decision.ThenRedriven)
	}
	if _, interrupted := rec.Interrupted(); interrupted {
		a.askProvider(rec)
		return
	}
	if rules.DisallowedPlain(&rec) {
		a.offer(operator.VerbAllowRetry, "The deployed handler still calls the same steps", decision.ThenRetryable(rec))
	}
	a.offer(operator.VerbFail, "It must stop here, half done or compensated", decision.ThenFailed)
	a.offerCompletion(rec)
}

func whenItRuns(rec store.Record, cause Cause) []string {
	switch {
	case rec.Fingerprint == "":
		return []string{"An operator freed the key.", decision.ThenForgotten}
	case !decision.HasMessage(rec):
		return []string{"It runs again when its HTTP client repeats the request."}
	case cause == CauseRetrying:
		return []string{"Its last attempt failed, and it will be retried automatically. " + nothingToDo}
	case cause == CauseExhausted:
		return []string{
			"Its attempts are used up, or no message came for the next one.",
			"It is not over: a duplicate or a redrive runs it again, so don't do its work by hand.",
			"If its message was just redriven, wait.",
			"Otherwise fix the cause, then redrive the message or have its producer send it again.",
		}
	case decision.NoEffectLeft(rec):
		return []string{"Its next delivery completes it, and does not call the provider.", whenItReturns}
	case cause == CauseHalfDone:
		return []string{
			"The handler goes on when its message arrives.", whenItReturns,
			"If the message is a dead letter, redrive it. If it is gone, have its producer send it again.",
		}
	case cause == CauseRetryable:
		return []string{
			"It runs again when its message arrives.", whenItReturns,
			"If the message is a dead letter, redrive it. If it is gone, have its producer send it again.",
		}
	}
	return []string{"It runs again when its message arrives.", nothingToDo}
}

func (a *Advice) failed(rec store.Record) {
	if rules.GivenUp(&rec) {
		a.say("Its handler gave it up, and it had no effect.", decision.ThenFailed, decision.MayBeReordered)
		a.offer(operator.VerbAllowRetry, "The customer still wants this one", decision.ThenRetryable(rec))
		return
	}
	switch {
	case rec.Imported():
		a.say("It was imported as failed, so its record has no steps. A retry would run them all.",
			decision.MayBeReordered) // The lost record may have been given up.
	case rec.HalfDone():
		a.say("It failed after a step had taken effect.", decision.HalfDone(rec))
	case rules.RerunFailed(&rec):
		a.say("It failed after a person had let it run again.", decision.EarlierRun)
	default:
		a.say("It failed without an effect.")
	}
	a.say(decision.ThenFailed, "You can still let it run.")
	a.offerRedrive(rec)
	a.offer(operator.VerbAllowRetry, "Somebody will send it again", decision.ThenRetryable(rec))
}

func (a *Advice) completed(rec store.Record) {
	switch {
	case a.Cause == CauseUnsent:
		a.unsent(rec)
	case rec.Imported() && rec.Result == nil:
		a.say("It was imported as done, so its record has neither steps nor a result.")
	case rec.Imported():
		a.say("It was imported, so its record has no steps. A person has given it its result.")
	default:
		a.say("It took effect.", decision.ThenCompleted)
	}
	if rec.Fingerprint == "" { // It was imported or forgotten, and no request has run since.
		a.say("Until the record expires, any message or request with its key is a duplicate, whatever its body.")
	}
}

func (a *Advice) unsent(rec store.Record) {
	sender := "The next delivery"
	if rec.AwaitsRelay() && rec.Role == store.RoleAccept {
		sender = "A relay"
	}
	a.say("It took effect, but its outgoing messages are not sent yet.", sender+" or a reconciler sends them.",
		"If that keeps failing, mend the destination or the permission that the sender's log names.",
		"Don't send them by hand, unless they are lost or can never be sent.")
	a.offer(operator.VerbDismiss, "You sent them by hand", decision.ThenDropped)
}

// inQuestion names what may have taken effect. "It" would mislead where finished steps have had an effect.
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
	if interrupted && rules.IsCall(&rec) { // Two choices are then true at once.
		a.say("It has only this step. If that took effect, answer for the step: duplicates then get the provider's id.",
			"Answer for the whole operation only if its message or request will never come again.")
	}
	switch {
	case decision.DeclinedAfterDoubt(rec):
		a.offer(operator.VerbAllowRetry, subject+" had no effect, so its decline stands", decision.ThenRetryable(rec))
	case rules.DisallowedPlain(&rec):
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

func refusedSince(rec store.Record) string {
	return "It has been refused since " + moment(rec.RefusedSince) + "."
}

// refused advises on an operation that has been refused for hours. It can still succeed at any moment, so no advice may
// lead to doing its work by hand before it has failed.
func (a *Advice) refused(rec store.Record) {
	a.say(refusedSince(rec), decision.HalfDone(rec))
	if decision.HasMessage(rec) {
		a.say("It is still retried, unless its message is gone.", "Later messages of its group may wait for it.")
	} else {
		a.say("It runs again when its HTTP client repeats the request.")
	}
	a.say("If the provider is down, wait or fix the cause. It leaves the list when it succeeds.")
	if decision.DoubtIsUnanswered(rec) {
		a.refusedInDoubt(rec)
		return
	}
	a.say("If the provider refuses only this operation, fail it.",
		"Do nothing by hand until it has failed, because a retry could do the same.")
	a.offer(operator.VerbFail, "The provider will never accept it", decision.ThenFailed)
	a.offerRedrive(rec)
	if decision.RetryableWithoutEffect(rec) {
		a.offerNewKey(rec)
	}
	if !rec.HalfDone() {
		a.offer(operator.VerbDismiss, "Nothing retries it, and nobody needs it any more", decision.ThenDismissed)
	}
}

func (a *Advice) refusedInDoubt(rec store.Record) {
	a.say("An earlier attempt may have taken effect, and so may the next.",
		"To decide it yourself, first stop its workers.", "Then ask the provider.")
	a.offerAnswers(rec)
	a.offerRedrive(rec)
}
