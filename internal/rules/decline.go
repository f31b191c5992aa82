package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file decides about a decline that follows an attempt with an unknown outcome. Such a decline proves nothing by
// itself, because "insufficient funds" may be the result of the earlier payment.
//
// The promise: the step is never sent again, and its decline stands only if a search that begins MaxSearchLag after the
// decline still finds nothing. Whenever a search cannot decide, an operator does.
//
// A version that does not know ReasonDeclineUnconfirmed would take its own "not found" as permission to resend. The
// record therefore also gets a KeyExpiresAt that has passed, which tells every version that the request must not be
// repeated. Such a version leaves the record to an operator, and keeps its message waiting for a newer one.

// ReasonDeclineUnconfirmed marks an unknown outcome whose decline a lookup may confirm. Its value is part of the
// storage format.
const ReasonDeclineUnconfirmed store.ReasonCode = "decline_unconfirmed"

// IsDeclineUnconfirmed reports whether rec's step was declined, and is waiting for a lookup to confirm that.
func IsDeclineUnconfirmed(rec *store.Record) bool { return rec.ReasonCode == ReasonDeclineUnconfirmed }

// WasSentAsIdempotencyKey reports whether rec's last step relied on the provider to deduplicate its downstream key,
// rather than on a search.
func WasSentAsIdempotencyKey(rec *store.Record) bool {
	return !rec.Downstream.KeyExpiresAt.IsZero() && !IsDeclineUnconfirmed(rec)
}

// escalateDecline leaves a declined operation to a lookup or to an operator. The operation cannot simply be marked
// failed, because an earlier attempt may have had a side effect.
func (m *stateMachine) escalateDecline(next *store.Record, e FailPermanently) Decision {
	reason := formatDeclineReason(e.Reason, "an earlier attempt may have taken effect")
	switch {
	case next.Recovery.Mode == store.Rerun: // Under AtLeastOnce and SameKey, the operator can redrive the message.
		return m.decideWrite(m.toExhausted(next, reason), outcome.Exhausted)
	// The decline has already been recorded.
	case next.Attention.Reasons&store.AttentionDeclined != 0, IsDeclineUnconfirmed(next):
		return m.noChange(outcome.Repeated)
	case lookupMayConfirmDecline(next, e):
		next.Downstream.KeyExpiresAt = m.now
		return m.decideWrite(m.toUnknown(next, reason), outcome.Applied).withReasonCode(ReasonDeclineUnconfirmed)
	}
	return m.leaveDeclineToOperator(next, reason)
}

// lookupMayConfirmDecline reports whether a lookup may settle the decline that e reports. It may not if:
//   - An operator allowed the retry, because the earlier request may be one that no search can find.
//   - Nobody has read the provider's code, which may mean "duplicate reference".
//   - The step gave up. It won't run again, so its callback could never notify the customer.
//   - The message is ordered, and would block its group for a second MaxSearchLag.
func lookupMayConfirmDecline(rec *store.Record, e FailPermanently) bool {
	return declinedWhileInDoubt(rec) && UsesSearch(rec) &&
		!wasRetriedByOperator(rec) && !e.Guessed && !e.GivesUp && !IsOrdered(rec)
}

// leaveDeclineToOperator sets AttentionDeclined, which makes reconcilers skip the record.
func (m *stateMachine) leaveDeclineToOperator(next *store.Record, reason string) Decision {
	next = m.toUnknown(next, reason)
	next.Attention.Reasons |= store.AttentionDeclined
	return m.decideWrite(next, outcome.Applied)
}

// contradictsDecline reports whether e comes from a lookup that has found a step that was declined. That may be the
// earlier payment, but a lookup function that ignores the status also finds the declined request itself.
func contradictsDecline(rec *store.Record, e Resolve) bool {
	return IsDeclineUnconfirmed(rec) && e.Operator == "" && (e.StepTookEffect || e.To == store.StateCompleted)
}

func (m *stateMachine) leaveFoundDeclineToOperator(e Resolve) Decision {
	next := cloneRecord(m.rec)
	next.Downstream.KeyExpiresAt = time.Time{}
	return m.leaveDeclineToOperator(next,
		"the retry was declined, but a lookup then found "+e.ProviderID+"; check whether that was paid")
}

// declinedWhileInDoubt reports whether the provider has declined a retry of a step whose earlier request may have paid.
func declinedWhileInDoubt(rec *store.Record) bool {
	i := interruptedStepIndex(rec)
	return i >= 0 && rec.Steps[i].DeclineReason != ""
}
