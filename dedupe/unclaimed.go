package dedupe

import (
	"cmp"
	"context"
	"fmt"
)

// Unclaimed describes a run without a claim. Observe-only mode needs it to run the handler whatever the record says.
type Unclaimed struct {
	// Request may lack its key or its digest.
	Request Request
	// Record is the record that the claim found, if any.
	Record Record
	// Attempt is the value for [Operation.Attempt]. Default 1.
	Attempt int
	// KeyFallback replaces the key in downstream keys. Set it to the broker's message id if the key or the digest is
	// missing. Otherwise all such messages would share their downstream keys.
	KeyFallback string
}

// Unclaimed returns an operation that has no lease and never calls the store. Begin still gives downstream keys.
// Nothing keeps other runs of the same key from running at the same time.
func (l *Ledger) Unclaimed(u Unclaimed) *Operation {
	rec, now := u.Record, l.Now()
	rec.Key, rec.Owner, rec.Attempt = u.Request.Key, "", max(u.Attempt, 1)
	rec.Fingerprint = cmp.Or(rec.Fingerprint, u.Request.Digest)
	rec.Fence = max(rec.Fence, now.UnixMilli()) // Fences are times. A downstream system must not refuse this one.
	op := newOperation(l, &rec, now)
	op.claim = clone(&rec)
	op.unclaimed, op.claim.Key.ID = true, cmp.Or(u.KeyFallback, rec.Key.ID)
	return op
}

// Claimed is false for an operation from [Ledger.Unclaimed].
func (op *Operation) Claimed() bool { return !op.unclaimed }

func (op *Operation) observesOnly() bool { return op.unclaimed || op.bestEffort > 0 }

// beginBestEffort writes no more marks after a failure, so an outage costs a handler only one timeout.
func (op *Operation) beginBestEffort(ctx context.Context, step string) Step {
	if !op.unclaimed && !op.unmarked.Load() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), op.bestEffort)
		defer cancel()
		if _, err := op.mark(ctx, step); err != nil {
			op.unmarked.Store(true)
		}
	}
	return Step{name: step, key: downstreamKey(op.claim, step, op.claim.Generation)}
}

// unknownIfUnmarked corrects a handler's error if a mark is missing from the record. The rules would otherwise assume
// that a plain error came before any effect, or that the verdict on the last step covers all steps.
func (op *Operation) unknownIfUnmarked(herr error) error {
	if herr == nil || !op.unmarked.Load() {
		return herr
	}
	if v, _ := classify(herr); v == verdictPlain || v != verdictUnknown && op.OpenSteps() > 1 {
		return Unknown(fmt.Errorf("the mark of a step could not be written: %w", herr))
	}
	return herr
}
