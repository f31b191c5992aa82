// Package recordscrub removes the result, labels and provider ids from an exported record that never expires.
//
// If a reconciler has told the provider to permanently reject one of a record's downstream keys, the record must be
// kept forever, because a new record would derive the same key again. TTL never deletes such a record, so this package
// removes its data instead.
//
// "claimonce export --remove" uses this package after saving the record to a file. The record keeps its state, so a
// duplicate is still skipped, but the caller is told that the result was archived.
package recordscrub

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"

	"github.com/claimonce/claimonce/store"
)

// HasRemovableData reports whether rec is a terminal record that never expires and holds data that is no longer needed.
func HasRemovableData(rec store.Record) bool {
	if !rec.Terminal() || !rec.ExpiresAt.IsZero() || rec.HasUnsentMessages() || rec.MayNeedAttention() {
		return false
	}
	hasResult := rec.Result != nil && rec.Result.Omitted != store.OmittedArchived
	return hasResult || len(rec.Labels) > 0 || len(rec.History) > 0 || hasRemovableIDs(rec) || hasRemovableReasons(rec)
}

// hasRemovableIDs reports whether rec has provider ids that can be removed. A partially completed record must keep
// them, because its remaining steps will need them if an operator resumes it.
func hasRemovableIDs(rec store.Record) bool {
	hasID := func(step store.Step) bool { return step.State == store.StepCompleted && step.ProviderID != "" }
	return !rec.Partial() && slices.ContainsFunc(rec.Steps, hasID)
}

// hasRemovableReasons reports whether rec has decline reasons that can be removed, which requires it to be completed.
// In any other state the handler may run again, and it then receives the stored reason for each declined call.
func hasRemovableReasons(rec store.Record) bool {
	hasReason := func(step store.Step) bool { return step.DeclineReason != "" }
	return rec.State == store.StateCompleted && slices.ContainsFunc(rec.Steps, hasReason)
}

// RemoveUnneededData rewrites the record without its result, labels and history, and any unneeded provider ids and
// decline reasons. It keeps the steps so that they can still be compared with a provider's statement. done is false if
// [HasRemovableData] is false or the record has changed.
func RemoveUnneededData(ctx context.Context, s store.Store, rec store.Record) (done bool, err error) {
	if !HasRemovableData(rec) {
		return false, nil
	}
	next := rec.Clone()
	next.Revision = rand.Text()
	next.Labels = nil
	next.History = nil
	next.Outbox.Count = 0
	// Mark the result as archived even if there was none, so that later exports skip the record.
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
