package rules

import (
	"encoding/json"
	"slices"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file keeps an unknown outcome from being resent once its lookup function is known to be blind, that is, to miss
// payments that were made. Only the process that made those payments can notice that, so the record has to remember it.
//
// The promise: the record names a few payments that the lookup function missed, and no "not found" counts until a
// search has found one of them. A search that finds the record's own payment still settles it.
//
// It is not enough that the function finds other payments, because a repair such as a shorter reference helps only
// those that are made after it. A plain flag would be safe too, but would need an operator even if the search was only
// empty for a few hours. The record names several payments if it can, because the bank may reverse one, or an operator
// erase its labels.

// A Payment is a completed step of an operation. Its JSON is part of the storage format.
type Payment struct {
	Key  store.Key `json:"key"`
	Step string    `json:"step"`
}

// MarkMissed stores the result of testing the lookup function for an unknown outcome.
type MarkMissed struct {
	Owner  string    // the record's Lease.Owner, which identifies the attempt whose outcome is unknown
	Found  Payment   // one of the payments that the record names, if a search has found it
	Missed []Payment // the payments to name if the record names none, or instead of those that include Found
}

// Name implements [Event].
func (MarkMissed) Name() string { return "mark_missed" }

func (MarkMissed) isEvent() {}

// HasBlindLookup reports whether rec's lookup function is known to miss payments, so that "not found" proves nothing.
func HasBlindLookup(rec *store.Record) bool { return rec.Reconcile.Missed != "" }

// BlindLookupReason tells people why a record that [HasBlindLookup] needs an operator.
const BlindLookupReason = "the lookup function misses payments that were made, so nothing is resent; " +
	"see docs/runbooks.md#the-lookup-finds-nothing"

// MissedPayments returns the payments that rec names.
func MissedPayments(rec *store.Record) (named []Payment) {
	if HasBlindLookup(rec) { // If the list is unreadable, nothing can clear it, and an operator decides.
		_ = json.Unmarshal([]byte(rec.Reconcile.Missed), &named)
	}
	return named
}

// markMissed ignores any reconciler's lease, so that a "not found" which is about to be written ends in a conflict.
func (m *stateMachine) markMissed(e MarkMissed) Decision {
	if m.isRecordAbsent() || !AwaitsSearch(m.rec) || !m.isOwner(e.Owner) {
		return m.reject(rejectNotSearching)
	}
	// The first payments stay named until one is found, because later ones could date from after a repair.
	isCleared := slices.Contains(MissedPayments(m.rec), e.Found)
	if !isCleared && (HasBlindLookup(m.rec) || len(e.Missed) == 0) {
		return m.noChange(outcome.Repeated)
	}
	next := cloneRecord(m.rec)
	next.Reconcile.Missed = ""
	if len(e.Missed) > 0 {
		list, _ := json.Marshal(e.Missed) //nolint:errchkjson // It holds only strings.
		next.Reconcile.Missed = string(list)
	}
	return m.decideWrite(next, outcome.Applied)
}
