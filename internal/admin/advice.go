package admin

import (
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/letter"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// Advice explains a record to the operator on call.
//
// Invariants:
//   - Text is never empty. It claims only what the record shows, because the tools don't know the workers' settings.
//   - The rules allow each choice for this record. Its [Plan] says whether it can pay again.
type Advice struct {
	Cause   Cause
	Text    []string // whole sentences, the most important first
	Choices []Choice // the usual next steps; empty if there is nothing to do

	// Setting is a line of Go that the Text refers to, or "". An operator pastes it into a dedupe.Config.
	Setting string
	// InBulk means that [Client.PlanExhausted] takes the record, together with the other exhausted jobs.
	InBulk bool
}

// A Choice is one next step. The command line prints it as a command, and the console shows it as a button.
type Choice struct {
	Verb Verb
	When string // the situation that calls for it, as a label
	Then string // its consequence, as a sentence
}

const (
	nothingToDo = "There is nothing to do."
	// A record does not say where its message is. It may still be in its queue.
	ifDeadLetter = "If its message is a dead letter"
	// This is the back-off from which [Plan] estimates the Redelivery.
	whenItReturns = "A queued message returns by itself. " +
		"That takes about as long as it had waited before the decision, and at most about an hour."
)

// IfRestored warns an operator who may let an operation run. A store cannot know that it comes from a backup,
// and that the operation went on afterwards.
const IfRestored = "If the store was restored or has failed over, first follow docs/restore.md: it may have run since."

// Advise says what a whole record means and what an operator can do. It makes no call.
func (c *Client) Advise(rec store.Record) Advice {
	a := Advice{Cause: causeOf(rec, c.ledger().Rules(), c.ledger().Now())}
	switch rec.State {
	case store.StateUnknown:
		a.unknown(rec, c.ledger().Now())
	case store.StateInProgress:
		a.inProgress(rec, rec.Lease.LockedUntil.Add(c.ledger().Rules().SkewMargin), c.ledger().Now())
	case store.StateRetryable:
		a.retryable(rec)
		a.InBulk = whyNotExhausted(rec, c.ledger().Rules(), c.ledger().Now()) == ""
	case store.StateCompleted:
		a.completed(rec)
	case store.StateFailed:
		a.failed(rec)
	case store.StateTerminated:
		a.terminated(rec)
	case store.StateAbsent:
		a.say("Nothing is stored under this key.")
	}
	if len(a.Choices) > 0 && !noEffectLeft(rec) {
		a.say(IfRestored)
	}
	return a
}

// say leaves out empty sentences.
func (a *Advice) say(sentences ...string) {
	a.Text = append(a.Text, slices.DeleteFunc(sentences, func(s string) bool { return s == "" })...)
}

func (a *Advice) offer(verb Verb, when, then string) {
	a.Choices = append(a.Choices, Choice{verb, when, then})
}

func (a *Advice) offerRedrive(rec store.Record) {
	if HasMessage(rec) {
		a.offer(VerbRedrive, ifDeadLetter, thenRedriven)
	}
}

func (a *Advice) offerNewKey(rec store.Record) {
	a.offer(VerbAllowRetry, "The provider says it replays a cached error (a repeat is no proof)",
		thenRetryable(rec))
}

func (a *Advice) unknown(rec store.Record, now time.Time) {
	a.say("Nobody knows whether "+inQuestion(rec)+" took effect.", describeHalfDone(rec))
	a.whoResolves(rec, now)
	if rec.MayHaveEffect() && !rules.LostItsKey(&rec) {
		a.say("A retry was allowed before, and it ran again. The earlier attempt may still take effect.")
	}
	a.askProvider(rec)
}

func (a *Advice) inProgress(rec store.Record, takeover, now time.Time) {
	if a.Cause == CauseAbandoned {
		a.say("Its lease has ended, so its worker is dead or stalled.", describeHalfDone(rec),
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
	if rules.DisallowedJob(&rec) || rules.DisallowedPlain(&rec) {
		a.otherHandler(rec)
		return
	}
	if a.Cause == CauseRefused {
		a.refused(rec)
		return
	}
	inDoubt := a.Cause.NeedsPerson() && DoubtIsOpen(rec)
	if inDoubt {
		a.say("An earlier attempt may have taken effect.", "Ask the provider first.")
		a.offerAnswers(rec)
	}
	a.say(describeHalfDone(rec))
	a.say(whenItRuns(rec, a.Cause)...)
	if !a.Cause.NeedsPerson() {
		return
	}
	a.offerRedrive(rec)
	if retryableWithoutEffect(rec) && !rec.Retry.FirstAttemptAt.IsZero() { // It has run since a retry was allowed.
		a.offerNewKey(rec)
	}
	switch {
	case inDoubt: // The answers above include the termination.
	case !rec.HalfDone():
		a.offer(VerbTerminate, "Nobody needs it any more", thenTerminated)
	default:
		a.offer(VerbTerminate, "It must stop here, half done or compensated", thenTerminated)
		a.offerCompletion(rec)
	}
}

// otherHandler is for a record whose steps the deployed handler could repeat. A redrive alone is refused again.
func (a *Advice) otherHandler(rec store.Record) {
	a.say("The deployed handler was refused, because it could repeat a step.", describeHalfDone(rec))
	a.say("Deploy the handler and the recovery that began its steps.")
	if HasMessage(rec) {
		a.offer(VerbRedrive, "If they are deployed again, and its message is a dead letter", thenRedriven)
	}
	if _, interrupted := rec.Interrupted(); interrupted {
		a.askProvider(rec)
		return
	}
	if rules.DisallowedPlain(&rec) {
		a.offer(VerbAllowRetry, "The deployed handler still calls the same steps", thenRetryable(rec))
	}
	a.offer(VerbTerminate, "It must stop here, half done or compensated", thenTerminated)
	a.offerCompletion(rec)
}

func whenItRuns(rec store.Record, cause Cause) []string {
	switch {
	case rec.Imported:
		return []string{"A retry is allowed, so the next message or request with its key runs, whatever its body."}
	case !HasMessage(rec):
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
	case noEffectLeft(rec):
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
		a.say("Its handler gave it up, and it had no effect.")
	} else {
		a.say("It failed without an effect.")
	}
	a.say(thenFailed, MayBeReordered)
	a.offer(VerbAllowRetry, "It is still owed, and the customer cannot order it again", thenRetryable(rec))
	a.offer(VerbTerminate, "You will settle it in another way", thenTerminated)
}

func (a *Advice) terminated(rec store.Record) {
	switch {
	case rules.GivenUp(&rec):
		a.say(jobGivenUp)
	case rec.EndedBy == "":
		a.say("Its handler ended it.")
	case rec.Imported:
		a.say("An operator terminated it without a run, so its record has no steps.", mayBeSettled)
	default:
		a.say("An operator terminated it.", describeHalfDone(rec), mayBeSettled)
	}
	if rules.EndedInDoubt(&rec) {
		a.say("An attempt may have taken effect.")
	}
	a.say(thenTerminated)
	a.offer(VerbAllowRetry, "It is still owed, and nothing has replaced it", thenRetryable(rec))
}

func (a *Advice) completed(rec store.Record) {
	if rec.Role == store.RoleProduce {
		a.say("SendTx wrote this record to store messages. It does not say whether a worker has run them.",
			"To see that, look up each message's key under the worker's operation name.",
			"If that leads to this record, the worker cannot run it: see "+letter.SharedNamePage+".")
	}
	switch {
	case a.Cause == CauseUnsent:
		a.unsent(rec)
	case rec.Role == store.RoleProduce: // It has no effect to report.
	case rec.Imported && rec.Result == nil:
		a.say("It was imported as done, so its record has neither steps nor a result.")
	case rec.Imported:
		a.say("It was imported, so its record has no steps. A person has given it its result.")
	case describeDeclines(rec) != "":
		a.declined(rec)
	default:
		a.say("It took effect.", thenCompleted)
	}
	if rec.Imported {
		a.say("Until the record expires, any message or request with its key is a duplicate, whatever its body.")
		a.offer(VerbTerminate, "The import was wrong, and nothing took effect", thenTerminated)
	}
}

// declined is for a completed record with a declined step. It advises a new key only if that repeats no step.
func (a *Advice) declined(rec store.Record) {
	a.say(describeDeclines(rec))
	switch {
	case rec.EndedBy != "":
		a.say("An operator has resolved it as done.", thenCompleted)
	case rules.AllStepsDeclined(&rec):
		a.say("No step has completed, but its handler returned no error.", thenCompleted, MayBeReordered,
			"Its handler's transaction or messages may also have settled it in another way.",
			"Block new orders for it, and check both in your own database. Confirm at the provider that it is unpaid.",
			"If it is still owed, fix the cause and send its request once, under a new key.")
	default:
		a.say("Its handler returned no error, and may have undone its other steps or paid in another way.",
			thenCompleted, "A request under a new key would repeat its completed steps.")
	}
}

// describeDeclines returns "" if no step is declined.
func describeDeclines(rec store.Record) string {
	var steps []string
	for _, step := range rec.Steps {
		if step.State == store.StepDeclined {
			steps = append(steps, "the "+theStep(step))
		}
	}
	if len(steps) == 0 {
		return ""
	}
	return "The provider declined " + strings.Join(steps, ", ") + "."
}

func (a *Advice) unsent(rec store.Record) {
	sender := "The next delivery"
	if rec.AwaitsRelay() && !HasMessage(rec) {
		sender = "A relay"
	}
	a.say("It is completed, but its outgoing messages are not sent yet.", sender+" or a reconciler sends them.",
		"If that keeps failing, mend the destination or the permission that the sender's log names.",
		"Don't send them by hand, unless they are lost or can never be sent.", describeDeclines(rec))
	a.offer(VerbResolve, "You sent them by hand", thenDropped)
}

// inQuestion names what may have taken effect. "It" would mislead where completed steps have had an effect.
func inQuestion(rec store.Record) string {
	if step, ok := rec.Interrupted(); ok {
		return "the " + theStep(step)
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
	if !rec.Downstream.KeyExpiresAt.IsZero() {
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
		a.offer(VerbCompleteStep, subject+" took effect", thenStepCompleted)
	} else {
		a.offerCompletion(rec)
	}
	if interrupted && rules.IsCall(&rec) { // Two choices are then true at once.
		a.say("It has only this step. If that took effect, answer for the step: duplicates then get the provider's id.",
			"Answer for the whole operation only if its message or request will never come again.")
	}
	switch {
	case declinedAfterDoubt(rec):
		a.offer(VerbAllowRetry, subject+" had no effect, so its decline stands", thenRetryable(rec))
	case rules.DisallowedPlain(&rec):
		a.offer(VerbAllowRetry, subject+" had no effect, and the deployed handler still calls the same steps",
			thenRetryable(rec))
	case rec.State != store.StateRetryable, rec.Doubt == store.DoubtOpen && rec.InDoubt():
		a.offer(VerbAllowRetry, subject+" had no effect and should run again", thenRetryable(rec))
	}
	a.offer(VerbTerminate, subject+" had no effect and must never run", thenTerminated)
	if interrupted {
		a.offerCompletion(rec)
	}
}

func (a *Advice) offerCompletion(rec store.Record) {
	when := "It took effect"
	if mayHaveStepsLeft(rec) {
		when = "The whole operation is done, so skip any further steps"
	}
	a.offer(VerbResolve, when, thenResolved(rec))
}

func refusedSince(rec store.Record) string {
	return "It has been refused since " + moment(rec.Retry.UnavailableSince) + "."
}

// refused advises on an operation that has been refused for hours. It can still succeed at any moment, so no advice may
// lead to doing its work by hand before it is terminated.
func (a *Advice) refused(rec store.Record) {
	a.say(refusedSince(rec), describeHalfDone(rec))
	if HasMessage(rec) {
		a.say("It is still retried, unless its message is gone.", "Later messages of its group may wait for it.")
	} else {
		a.say("It runs again when its HTTP client repeats the request.")
	}
	a.say("If the provider is down, wait or fix the cause. It leaves the list when it succeeds.")
	if DoubtIsOpen(rec) {
		a.refusedInDoubt(rec)
		return
	}
	a.say("If the provider refuses only this operation, terminate it.",
		"Do nothing by hand until it is terminated, because a retry could do the same.")
	a.offer(VerbTerminate, "The provider will never accept it", thenTerminated)
	a.offerRedrive(rec)
	if retryableWithoutEffect(rec) {
		a.offerNewKey(rec)
	}
}

func (a *Advice) refusedInDoubt(rec store.Record) {
	a.say("An earlier attempt may have taken effect, and so may the next.",
		"To decide it yourself, first stop its workers.", "Then ask the provider.")
	a.offerAnswers(rec)
	a.offerRedrive(rec)
}
