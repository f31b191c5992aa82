package rules

import (
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file keeps an unknown outcome from being resent once its lookup function is known to be blind, that is, to miss
// payments that were made. Only the process that made those payments can notice that, so the record has to remember it.
//
// The promise: the record names one payment that the lookup function missed, and no "not found" counts until a search
// has found that payment. A search that finds the record's own payment still settles it.
//
// It is not enough that the function finds other payments, because a repair such as a shorter reference helps only
// those that are made after it. A plain flag would be safe too, but would need an operator even if the search was only
// empty for a few hours.

// A Payment is a completed step of an operation.
type Payment struct {
	Key  store.Key
	Step string
}

// MarkMissed stores the result of testing the lookup function for an unknown outcome.
type MarkMissed struct {
	Owner string // the record's Lease.Owner, which identifies the attempt whose outcome is unknown
	// Found is the payment that the record named, if a search has found it. Missed is the one to name instead, if any.
	Found, Missed Payment
}

// Name implements [Event].
func (MarkMissed) Name() string { return "mark_missed" }

func (MarkMissed) isEvent() {}

// HasBlindLookup reports whether rec's lookup function is known to miss a payment, so that "not found" proves nothing.
func HasBlindLookup(rec *store.Record) bool { return rec.Reconcile.MissedKey != "" }

// BlindLookupReason tells people why a record that [HasBlindLookup] needs an operator.
const BlindLookupReason = "the lookup function misses payments that were made, so nothing is resent; " +
	"see docs/runbooks.md#the-lookup-finds-nothing"

// MissedPayment returns the payment that rec names. It is the zero Payment unless rec [HasBlindLookup].
func MissedPayment(rec *store.Record) Payment {
	if !HasBlindLookup(rec) {
		return Payment{}
	}
	key, _ := store.ParseStoreID(rec.Reconcile.MissedKey) // No search finds an unreadable key, so an operator decides.
	return Payment{Key: key, Step: rec.Reconcile.MissedStep}
}

// markMissed ignores any reconciler's lease, so that a "not found" which is about to be written ends in a conflict.
func (m *stateMachine) markMissed(e MarkMissed) Decision {
	if m.isRecordAbsent() || !AwaitsSearch(m.rec) || !m.isOwner(e.Owner) {
		return m.reject(rejectNotSearching)
	}
	// The first payment stays named until it is found, because a later one could date from after a repair.
	if named := MissedPayment(m.rec); e.Found != named || e.Missed == named {
		return m.noChange(outcome.Repeated)
	}
	next := cloneRecord(m.rec)
	next.Reconcile.MissedKey, next.Reconcile.MissedStep = "", e.Missed.Step
	if e.Missed != (Payment{}) {
		next.Reconcile.MissedKey = e.Missed.Key.StoreID()
	}
	return m.decideWrite(next, outcome.Applied)
}
