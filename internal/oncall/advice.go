package oncall

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// Advice explains a record to the person on call.
type Advice struct {
	Cause   Cause
	Text    []string // whole sentences, the most important first
	Choices []Choice // the usual next steps; empty if there is nothing to do
}

// A Choice is one next step. The command line prints it as a command, and the console shows it as a button.
type Choice struct {
	Verb operator.Verb
	When string // the situation that calls for it, as a label
	Then string // its consequence, as a sentence
}

const nothingToDo = "There is nothing to do."

// Advise says what a whole record means and what a person can do. It makes no call.
func (d Desk) Advise(rec store.Record) Advice {
	a := Advice{Cause: causeOf(rec, d.ledger().Rules(), d.ledger().Now())}
	switch rec.State {
	case store.StateUnknown:
		a.unknown(rec)
	case store.StateInProgress:
		a.inProgress(rec, rec.LockedUntil.Add(d.ledger().Rules().SkewMargin))
	case store.StateReleased:
		a.released(rec)
	case store.StateCompleted:
		a.completed(rec)
	case store.StateFailed:
		a.say("It failed without an effect.", decision.ThenFailed, "You can still let it run.")
		if decision.HasMessage(rec) {
			a.offer(operator.VerbRedrive, "Its message is a dead letter", decision.ThenRedriven)
		}
		a.offer(operator.VerbRelease, "Somebody will send it again", decision.ThenReleased)
	case store.StateAbsent:
		a.say("Nothing is stored under this key.")
	}
	return a
}

func (a *Advice) say(sentences ...string) { a.Text = append(a.Text, sentences...) }

func (a *Advice) offer(verb operator.Verb, when, then string) {
	a.Choices = append(a.Choices, Choice{verb, when, then})
}

func (a *Advice) unknown(rec store.Record) {
	who := "a reconciler or a person"
	if rec.NeedsAttention&store.AttentionDeclined != 0 {
		who = "a person"
	}
	a.say("Nobody knows whether it took effect.", "It waits until "+who+" resolves it.")
	if rec.MayHaveEffect {
		a.say("It was released before and ran again. The earlier attempt may still take effect.")
	}
	if !rec.TakenUntil.IsZero() {
		a.say("A reconciler has taken it up, and may resolve it before you do.")
	}
	a.askProvider(rec)
}

func (a *Advice) inProgress(rec store.Record, takeover time.Time) {
	if a.Cause == CauseAbandoned {
		a.say("Its worker is gone.", "The next delivery or a reconciler normally takes over.")
		a.askProvider(rec)
		return
	}
	a.say("A worker has claimed it.", nothingToDo,
		"If that worker has died, another can take over after "+takeover.UTC().Format(time.RFC3339)+".")
}

func (a *Advice) askProvider(rec store.Record) {
	if _, ok := rec.Interrupted(); ok {
		a.say("To resolve it yourself, look it up at the provider by the provider's key.")
	} else {
		a.say("To resolve it yourself, ask the provider what happened.")
	}
	a.offer(operator.VerbResolve, "It took effect", decision.ThenCompleted)
	a.offer(operator.VerbRelease, "It had no effect and should run again", decision.ThenReleased)
	a.offer(operator.VerbFail, "It had no effect and must never run", decision.ThenFailed)
}

func (a *Advice) released(rec store.Record) {
	switch {
	case rec.Fingerprint == "":
		a.say("An operator freed the key.", decision.ThenForgotten)
	case !decision.HasMessage(rec):
		a.say("It runs again when its HTTP client repeats the request.")
	case a.Cause == CauseRetrying:
		a.say("Its last attempt failed, and it will be retried automatically. " + nothingToDo)
	case a.Cause == CauseExhausted:
		a.say("It is no longer retried, but it may run again.", "If its message was just redriven, wait.",
			"Otherwise fix the cause, then redrive the message or have its producer send it again.")
	case a.Cause == CauseReleased:
		a.say("It runs again when its message arrives.", "If it was released just now, wait: that can take an hour.",
			"Otherwise redrive the message or have its producer send it again.")
	default:
		a.say("It runs again when its message arrives.", nothingToDo)
	}
	if !a.Cause.NeedsPerson() {
		return
	}
	if decision.ReleasedInDoubt(rec) {
		a.Text = slices.Insert(a.Text, 0, "An earlier attempt may have taken effect.", "Ask the provider first.")
		a.offer(operator.VerbResolve, "It took effect", decision.ThenCompleted)
		a.offer(operator.VerbFail, "It had no effect and must never run", decision.ThenFailed)
	}
	if decision.HasMessage(rec) {
		a.offer(operator.VerbRedrive, "Its message is a dead letter", decision.ThenRedriven)
	}
	if decision.ReleasedWithoutEffect(rec) && !rec.FirstAttemptAt.IsZero() { // It has run since its last release.
		a.offer(operator.VerbRelease, "The provider repeats an old refusal", decision.ThenNewKeys)
	}
	a.offer(operator.VerbDismiss, "Nobody needs it any more", decision.ThenDismissed)
}

func (a *Advice) completed(rec store.Record) {
	if a.Cause != CauseUnsent {
		a.say("It took effect.", decision.ThenCompleted)
		return
	}
	sender := "The next delivery"
	if rec.AwaitsRelay() {
		sender = "A relay"
	}
	a.say("It took effect, but its outgoing messages are not sent yet.", sender+" or a reconciler sends them.")
	a.offer(operator.VerbDismiss, "You sent them by hand", decision.ThenDropped)
}
