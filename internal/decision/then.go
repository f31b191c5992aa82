package decision

import "github.com/claimonce/claimonce/store"

// The consequences of decisions, as sentences. Advice and previews use the same words.
const (
	ThenCompleted = "Duplicates are answered from the record, and nothing runs again."
	thenSkipped   = "The handler never runs again, so every step that it has not reached is skipped."
	ThenFinished  = "The step never runs again. The handler goes on after it at the next delivery."
	ThenFailed    = "Duplicates get the failure until the record expires."
	ThenForgotten = "The next message or request with this key runs, even with different content."
	ThenDismissed = "It leaves the attention list. It still runs if its message arrives."
	ThenDropped   = "Its outgoing messages are never sent."
	ThenRedriven  = "Redrive it: the message goes back to the queue and runs."
)

// ThenResolved is the consequence of completing a whole operation.
func ThenResolved(rec store.Record) string {
	if MayHaveStepsLeft(rec) {
		return thenSkipped
	}
	return ThenCompleted
}

// ThenRetryable is the consequence of allowing a retry.
func ThenRetryable(rec store.Record) string {
	then := "The next message or request with this key runs."
	switch {
	case Refused(rec):
		return "The step counts as declined. At the next delivery the handler gets the refusal, and may compensate."
	case RetryableWithoutEffect(rec):
		then = "The next message or request with this key runs with new provider keys."
	}
	if rec.HalfDone() {
		then += " Finished steps don't run again."
	}
	return then
}

// MayBeReordered warns whoever lets an operation run that its handler has given up.
const MayBeReordered = "The customer may have been told, and may have ordered again under a new key."
