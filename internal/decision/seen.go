package decision

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// This file says when a record is still the one that a person saw. Usually any write makes it another one.
//
// But a worker rewrites a refused operation every few seconds, so no person could ever confirm a decision about it.
// Those writes say nothing new. An attempt that says more does one of two things: it leaves a doubt, or it stops the
// clock of refusals. So does every decision.

// Revision names what a person sees of a record. It is the record's own revision, unless the operation is only being
// refused. A decision holds for as long as this value stays the same.
func Revision(rec store.Record) string {
	if !onlyRefused(rec) {
		return rec.Revision
	}
	// The clock may start again at the same millisecond, so the steps and the count of overrides are facts too.
	facts := fmt.Appendln(nil, rec.Key.StoreID(), rec.RefusedSince.UnixMilli(), rec.MayHaveEffect, rec.ReplyEpoch)
	for _, mark := range rec.Marks {
		facts = fmt.Appendln(facts, mark.Step, mark.State)
	}
	return fmt.Sprintf("%.16x", sha256.Sum256(facts))
}

// onlyRefused is false for a record in doubt. Each of its attempts may be the one that takes effect, and would make the
// provider's answer to the person wrong.
func onlyRefused(rec store.Record) bool {
	return rec.State == store.StateRetryable && !rec.RefusedSince.IsZero() && !InDoubt(rec)
}

// CatchUp returns the record to write a decision on. That is seen, unless further refusals have rewritten it.
// After any other change it is seen too, so that the write fails.
func CatchUp(ctx context.Context, l *engine.Ledger, seen store.Record) (store.Record, error) {
	if !onlyRefused(seen) {
		return seen, nil
	}
	stored, err := l.Load(ctx, seen.Key)
	if err != nil || Revision(stored) != Revision(seen) {
		return seen, err
	}
	return stored, nil
}
