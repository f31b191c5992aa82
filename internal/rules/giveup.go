package rules

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file has the rules for a handler that gives its operation up: see dedupe.GiveUp.
//
// The handler then tells a customer that nothing happened, and the customer may order again under a new key. So the
// record must prove that nothing happened, and it must never run again by itself. The state failed promises both.

// reasonGivenUp begins the reason of such a record. It is part of the stored format.
const reasonGivenUp = "given_up: "

// mayGiveUp reports whether no attempt can have had an effect, once the last attempt's doubt is noted in next.
// It makes no exception for a job whose repeat does no harm, because the customer would still hear a falsehood.
func mayGiveUp(next *store.Record) bool {
	return !next.MayHaveEffect && !hasOpen(next) && !next.HalfDone()
}

// givenUp marks a reason, so that the tools know that a customer may have been told.
func givenUp(reason string) string {
	reason = reasonGivenUp + reason
	return strings.ToValidUTF8(reason[:min(len(reason), MaxReason)], "")
}

// GivenUp reports whether the operation has failed because its handler gave it up.
func GivenUp(rec *store.Record) bool {
	return rec.State == store.StateFailed && strings.HasPrefix(rec.Reason, reasonGivenUp)
}

// IsLastAttempt reports whether a failure of the running attempt would use up the attempts.
// refused is [Release].Refused. The record must know how the attempt's steps have ended: see [WithEnds].
func (r Rules) IsLastAttempt(rec *store.Record, refused bool, now time.Time) bool {
	return rec.Attempt >= r.AttemptBound && (!refused || !refusalIsFree(rec, now))
}
