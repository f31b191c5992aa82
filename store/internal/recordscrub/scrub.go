// Package recordscrub removes the result, the labels and the provider's ids of an exported record that never expires.
//
// A finished record stays forever if a reconciler has made the provider permanently reject one of its idempotency keys,
// because a new record would derive the same key again. No TTL removes such a record's data, so this package does.
//
// It runs for "claimonce export --remove", after the record has been saved to a file. The record's state stays, so a
// duplicate still does not run. It is only told that the result was archived.
package recordscrub

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"

	"github.com/claimonce/claimonce/store"
)

// HasRemovableData reports whether a terminal record holds something that expiry would never remove and
// that nobody needs.
func HasRemovableData(rec store.Record) bool {
	if !rec.Terminal() || !rec.ExpiresAt.IsZero() || rec.HasUnsentMessages() || rec.MayNeedAttention() {
		return false
	}
	hasResult := rec.Result != nil && rec.Result.Omitted != store.OmittedArchived
	return hasResult || len(rec.Labels) > 0 || hasRemovableIDs(rec) || hasRemovableReasons(rec)
}

// hasRemovableIDs is false for a partially completed record.
// If an operator lets it go on, its later steps need the earlier steps' ids.
func hasRemovableIDs(rec store.Record) bool {
	hasID := func(step store.Step) bool { return step.State == store.StepCompleted && step.ProviderID != "" }
	return !rec.Partial() && slices.ContainsFunc(rec.Steps, hasID)
}

// hasRemovableReasons is true only for a completed record. Any other may run again, and its handler then gets the
// stored reason of each call that the provider declined.
func hasRemovableReasons(rec store.Record) bool {
	hasReason := func(step store.Step) bool { return step.DeclineReason != "" }
	return rec.State == store.StateCompleted && slices.ContainsFunc(rec.Steps, hasReason)
}

// RemoveUnneededData writes the record without its result, labels, and unneeded ids and reasons. The steps stay, so
// that a provider's statement can still be compared with them.
// done is false if that is not [HasRemovableData] or the record has changed.
func RemoveUnneededData(ctx context.Context, s store.Store, rec store.Record) (done bool, err error) {
	if !HasRemovableData(rec) {
		return false, nil
	}
	next := rec.Clone()
	next.Revision = rand.Text()
	next.Labels = nil
	next.Outbox.Count = 0
	// Even if the record had no result, this tells later exports to skip it.
	next.Result = &store.Result{Omitted: store.OmittedArchived}
	if rec.Result != nil {
		next.Result.Status = rec.Result.Status
	}
	if hasRemovableIDs(rec) {
		for i, step := range next.Steps {
			if step.State == store.StepCompleted {
				next.Steps[i].ProviderID = ""
			}
		}
	}
	if hasRemovableReasons(rec) {
		for i := range next.Steps {
			next.Steps[i].DeclineReason = ""
		}
	}
	_, err = s.CompareAndSwap(ctx, rec.Key, store.AtRevision(rec.Revision), next)
	if errors.Is(err, store.ErrConflict) {
		return false, nil
	}
	return err == nil, err
}
