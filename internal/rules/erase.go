package rules

import (
	"cmp"
	"reflect"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file removes the text that an application or a provider put into a finished record, for example because a
// person asked for their data to be erased.
//
// An erasure decides nothing about the operation, so the record keeps its state, fingerprint, steps, owner and all of
// its times. Duplicates, a stalled owner's late report and a comparison with the provider's statement therefore have
// the same outcome as before, and the record expires when it would have.

// OmittedErased is the [store.Result].Omitted value of an erased result. It is part of the storage format.
const OmittedErased = "erased"

// erasedText replaces an error text. An empty one would mean that there was no error.
const erasedText = "erased"

// erase also accepts an expired record, because its data stays in the table until the record is deleted.
func (m *stateMachine) erase() Decision {
	if reason := CheckErasable(m.rec); reason != "" {
		return m.reject(reason)
	}
	if IsErased(m.rec) {
		return m.noChange(outcome.Repeated)
	}
	return m.decideWrite(erasedCopy(m.rec), outcome.Applied)
}

// CheckErasable returns the reason why rec's data is still needed, or "" if it may be erased.
func CheckErasable(rec *store.Record) string {
	switch {
	case rec.State == store.StateAbsent:
		return rejectAbsent
	case !rec.Terminal():
		return "the operation has not finished"
	case IsTerminatedEarly(rec) || rec.MayNeedAttention():
		return "the operation still needs attention"
	case rec.HasUnsentMessages():
		return "its outbox messages have not been sent"
	}
	return ""
}

// IsErased reports whether an erasure would leave rec as it is.
func IsErased(rec *store.Record) bool { return reflect.DeepEqual(erasedCopy(rec), rec) }

func erasedCopy(rec *store.Record) *store.Record {
	next := cloneRecord(rec)
	next.Labels = nil
	next.History = nil
	eraseText(&next.Reason)
	mentionRejectedSuccess(next) // Every write adds this, so a second erasure must not count it as text to remove.
	for i := range next.Steps {
		eraseText(&next.Steps[i].DeclineReason)
	}
	eraseResult(next)
	return next
}

func eraseText(text *string) {
	if *text != "" {
		*text = erasedText
	}
}

// eraseResult turns the result into one that the handler withheld from duplicates, which every version knows how to
// answer. A completed record gets such a result even if it had none, so that a stalled owner does not add its own.
func eraseResult(next *store.Record) {
	if next.Result == nil && next.State != store.StateCompleted {
		return
	}
	old := cmp.Or(next.Result, &store.Result{})
	if old.Omitted == store.OmittedArchived { // It holds no data, and exports skip the record because of this value.
		return
	}
	next.Result = &store.Result{
		Status: old.Status, Omitted: OmittedErased, Replay: cmp.Or(old.Replay, store.ReplayNever),
		OutboxMessages: old.OutboxMessages,
		Blob:           old.Blob, // The blob is never read again, but an operator needs its ID to delete it.
	}
	eraseSecretMessages(next)
}
