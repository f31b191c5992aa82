package operator

import (
	"fmt"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// stepsWarning says what a decision means for the steps that have finished, and for those that have not run.
func stepsWarning(verb Verb, rec store.Record) string {
	switch halfDone := decision.HalfDone(rec); {
	case verb == VerbResolve && decision.MayHaveStepsLeft(rec):
		return "Make sure that every step of the handler took effect, or was done by hand."
	case halfDone == "":
		return ""
	case verb == VerbFail:
		return halfDone + " Nothing undoes that, and a new key repeats it."
	case verb == VerbDismiss:
		return halfDone + " Once the record has expired, nothing shows that, and it can repeat."
	case verb == VerbAllowRetry:
		return halfDone + " The handler builds on that, so make sure that nobody has undone it."
	}
	return ""
}

// handlerWarning is for the one retry that lets a refused handler run over the steps of another.
func handlerWarning(verb Verb, rec store.Record) string {
	if verb != VerbAllowRetry || !vouchesForSteps(rec) {
		return ""
	}
	return "You vouch that the deployed handler still calls the same steps. If it does not, it repeats their effects."
}

// warnings joins all that a person should consider before a decision.
func warnings(dec Decision, rec store.Record) string {
	all := []string{stepsWarning(dec.Verb, rec), handlerWarning(dec.Verb, rec), warning(dec, rec)}
	return strings.Join(slices.DeleteFunc(all, func(s string) bool { return s == "" }), " ")
}

func warning(dec Decision, rec store.Record) string {
	noEffect := "no effect"
	if rec.HalfDone() {
		noEffect = "no further effect"
	}
	switch verb := dec.Verb; {
	case verb == VerbFinishStep:
		return "Later steps get the id that you give, and you cannot correct it. Code outside steps runs again."
	case verb == VerbAllowRetry && decision.RetryableWithoutEffect(rec):
		return "The record says that it had " + noEffect + ". If that is wrong, new keys cause a second one."
	case verb == VerbAllowRetry && !rec.Finished():
		return "Make sure that no request to the provider is still in flight. It could cause a second effect."
	case verb == VerbFail:
		return "Make sure that no request to the provider is still in flight. It could still take effect. " +
			"A client may now pay under a new key, and this key can run again once its record has expired."
	case verb == VerbDismiss && decision.InDoubt(rec):
		return "An earlier attempt may have taken effect. Once the record has expired, nothing shows that."
	case verb == VerbResolve && rec.State == store.StateFailed:
		return "The record says that it failed, and the customer may have been told so."
	case verb == VerbResolve && dec.Result == nil:
		return "Duplicates get no result, and the handler's outgoing messages are not sent."
	case rules.GivenUp(&rec):
		return "Its handler gave it up. " + decision.MayBeReordered + " Both would then take effect."
	case rec.State == store.StateFailed:
		return "A failed operation runs again with new provider keys. Make sure that it had " + noEffect + "."
	case rec.State != store.StateCompleted:
		return ""
	case verb == VerbResolve:
		return "This replaces the stored result and drops its headers."
	case verb == VerbDismiss:
		return fmt.Sprintf("This drops its unsent messages (%d).", rec.Outgoing)
	}
	return "IT TOOK EFFECT ALREADY. The next run causes a second effect."
}
