package runbooks

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	"github.com/claimonce/claimonce/store"
)

// A state is one node of the model checker's search: everything that is true about one idempotency key between two
// events, such as deliveries and operators' commands. In addition to the stored record, it holds what has really
// happened, so that the invariants can compare the two.
//
// Invariants:
//   - A copy shares its records and slices with the original, so no event changes them in place.
//   - Every field except budgetUsed and broken is included in the hash.
type state struct {
	record   *store.Record // never nil
	provider providerState
	list     bulkKeyList // the input of a bulk command; zero until an operator makes it
	backup   storeBackup // zero before the backup, and after the restore
	restored bool
	// failureDeadLetter means that there is a dead letter that an operator would take as proof of failure after a
	// restore.
	failureDeadLetter bool
	// lostPaidRetry means that the restore erased a retry of a Call from the record, after the provider had accepted
	// that retry's payment under a new idempotency key.
	lostPaidRetry bool
	// compensated means that an operator reversed the paid steps during the restore.
	compensated bool

	outsidePayment externalPayment
	// terminated means that an operator was told that the operation will never run, and no operator has requested a
	// retry since.
	terminated bool
	// mayStillPay means that the last terminate command warned that the operation may still pay.
	mayStillPay bool
	// completedButUnpaid means that the record is wrongly completed through no fault of claimonce: an operator imported
	// an unpaid key as done, or the provider later declined the payment. It is reset when the record leaves the
	// completed state.
	completedButUnpaid bool

	budgetUsed searchBudgetUsed
	broken     []Invariant // the invariants that the last event violated
}

// An externalPayment is a payment made outside the operation, so it does not appear in the record.
type externalPayment uint8

const (
	noOutsidePayment externalPayment = iota
	byNewOrder                       // The customer has ordered again, under a new key.
	byHand                           // An operator has paid the remaining steps, for example by check.
	byCorrection                     // An operator has sent a corrected request, under a new key.
)

// A searchBudgetUsed is how much of a [Scenario]'s bounds a history has used.
type searchBudgetUsed struct{ decisions, faults int }

func (u searchBudgetUsed) within(limit searchBudgetUsed) bool {
	return u.decisions <= limit.decisions && u.faults <= limit.faults
}

// passTime simulates the passage of d by moving all timestamps back, because the clock is frozen during a search.
func (s *state) passTime(d time.Duration) {
	s.record = ageRecord(s.record, d)
	if s.backup.record != nil {
		s.backup.record = ageRecord(s.backup.record, d)
	}
	shiftTimesBack(d, &s.list.asOf)
}

func ageRecord(rec *store.Record, d time.Duration) *store.Record {
	r := new(rec.Clone())
	shiftTimesBack(d, &r.CreatedAt, &r.DecidedAt, &r.EndedAt, &r.ExpiresAt)
	shiftTimesBack(d, &r.Lease.ClaimedAt, &r.Lease.HeartbeatAt, &r.Lease.LockedUntil)
	shiftTimesBack(d, &r.Retry.FirstAttemptAt, &r.Retry.UnavailableSince)
	shiftTimesBack(d, &r.Downstream.KeyExpiresAt, &r.Reconcile.Until, &r.Attention.At)
	for i := range r.Steps {
		shiftTimesBack(d, &r.Steps[i].StartedAt)
	}
	return r
}

func shiftTimesBack(d time.Duration, times ...*time.Time) {
	for _, t := range times {
		if !t.IsZero() {
			*t = t.Add(-d)
		}
	}
}

// A stateHash identifies a class of equivalent states. It leaves out random tokens, free text and exact times. With
// them, every state would look new, and the search would never end.
type stateHash [sha256.Size]byte

func (s *state) hash() stateHash {
	e := make(stateEncoder, 0, 512)
	e.writeBools(s.restored, s.failureDeadLetter, s.lostPaidRetry, s.compensated)
	e.writeBools(s.terminated, s.mayStillPay, s.completedButUnpaid, s.provider.hasForgotten)
	e.writeBools(s.list.unpaid, s.list.stillOwed, s.list.current, s.backup.record != nil)
	e.writeStrings(string(s.list.verb))
	e.writeNumbers(int(s.outsidePayment), s.backup.payments, len(s.provider.payments), len(s.provider.responses))
	for _, p := range s.provider.payments {
		e.writeStrings(p.key)
		e.writeBools(p.reversed, p.hidden)
	}
	for _, r := range s.provider.responses {
		e.writeStrings(r.key, r.paymentID)
		e.writeBools(r.needsNewKey)
	}
	e.writeRecord(s.record, s.list.asOf)
	if s.backup.record != nil {
		e.writeRecord(s.backup.record, s.list.asOf)
	}
	return sha256.Sum256(e)
}

type stateEncoder []byte

func (e *stateEncoder) writeRecord(r *store.Record, listedAt time.Time) {
	e.writeNumbers(int(r.State), int(r.Recovery.Mode), int(r.Attention.Reasons), r.Retry.Attempt)
	e.writeNumbers(r.Downstream.VoidGeneration, r.Downstream.KeyEpoch, len(r.Steps))
	e.writeStrings(string(r.UnknownEffect), string(r.ReasonCode), string(r.Recovery.HandlerKind), r.EndedBy)
	e.writeBools(r.Imported, r.Result != nil, r.Retry.Restarts > 0, r.Reconcile.Owner != "", r.Reconcile.Voids)
	e.writeBools(r.Attention.At.Equal(r.Lease.HeartbeatAt)) // A worker released the claim and will retry.
	for _, step := range r.Steps {
		e.writeStrings(step.Name, step.ProviderID, step.DeclineReason)
		e.writeNumbers(int(step.State), step.Epoch)
	}

	// The rules compare these times with the clock. Leases are left out, because they expire before the next event.
	now := time.Now()
	for _, t := range []time.Time{
		r.Retry.FirstAttemptAt, r.Retry.UnavailableSince, r.Downstream.KeyExpiresAt, r.Attention.At, r.ExpiresAt,
	} {
		e.writeBools(t.IsZero(), t.After(now), now.Sub(t) > keyRetention)
	}

	if r.Recovery.MaxLatency == searchDelay {
		searchableAt := r.NextLookupAt(searchDelay)
		e.writeBools(searchableAt.After(now), !listedAt.IsZero() && searchableAt.After(listedAt))
	}

	// A bulk command skips a record that has changed since its list of keys was made, so all that matters is whether
	// each timestamp is later than the list.
	for _, t := range []time.Time{r.DecidedAt, r.EndedAt, r.Lease.ClaimedAt, r.Lease.HeartbeatAt, r.Lease.LockedUntil} {
		e.writeBools(!listedAt.IsZero() && t.After(listedAt))
	}
}

func (e *stateEncoder) writeNumbers(all ...int) {
	for _, n := range all {
		*e = binary.AppendVarint(*e, int64(n))
	}
}

func (e *stateEncoder) writeStrings(all ...string) {
	for _, text := range all {
		e.writeNumbers(len(text))
		*e = append(*e, text...)
	}
}

func (e *stateEncoder) writeBools(all ...bool) {
	bits := 0
	for i, set := range all {
		if set {
			bits |= 1 << i
		}
	}
	e.writeNumbers(bits)
}
