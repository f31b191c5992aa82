package consumertest

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// passTime does what time would do before the next delivery: a dead worker's lease ends, and the finders are asked.
// It skips the back-off, whose jitter would make two runs of a test differ.
func (w *Worker) passTime(ctx context.Context, last *process, rec store.Record) error {
	if rec.State == store.StateInProgress {
		margin := (*engine.Ledger)(last.consumer.Ledger()).Rules().SkewMargin
		return age(ctx, w.records, rec, rec.LockedUntil.Add(margin))
	}
	for rec.State == store.StateUnknown {
		p, err := w.start(only(rec.Key.Operation, last.cfg), w.records, last.outcome)
		if err != nil {
			return err
		}
		found, err := p.ask(ctx, rec)
		for part := range strings.SplitSeq(rec.Key.ID, ",") {
			if err == nil && found && w.crashes != nil {
				err = w.askAboutAnother(ctx, p, rec, part)
			}
		}
		if err != nil {
			return err
		}
		asked := rec
		if rec = w.load(rec.Key); rec.Revision == asked.Revision && !p.crashed.Load() {
			return age(ctx, w.records, rec, time.Now().AddDate(1, 0, 0)) // Nobody asks, so the message's wait runs out.
		}
	}
	return nil
}

// ask lets the reconciler ask its next question about a record. The process must have only that record's operation.
func (p *process) ask(ctx context.Context, rec store.Record) (found bool, _ error) {
	cfg := p.cfg.Reconciling
	cfg.ScanEvery = reconcile.NeverScan
	cfg.Observe = func(_ context.Context, e reconcile.Event) {
		found, p.outcome.Err = found || e.Found, cmp.Or(e.Err, p.outcome.Err)
	}
	operation := rec.Key.Operation
	r, err := reconcile.New(p.consumer.Ledger(), operation, recoveryOf(operation, p.cfg), cfg)
	if err == nil {
		err = age(ctx, p.Store, rec, r.AskFrom(rec))
	}
	if err == nil {
		err = r.RunOnce(ctx)
	}
	return found, cmp.Or(context.Cause(ctx), err)
}

// age makes a record so much older that the moment is just over.
func age(ctx context.Context, records *memory.Store, rec store.Record, moment time.Time) error {
	by := max(time.Until(moment)+time.Second, 0).Truncate(time.Millisecond)
	rec.Marks = slices.Clone(rec.Marks)
	times := []*time.Time{
		&rec.LockedUntil, &rec.OwnerWroteAt, &rec.TakenUntil, &rec.AttentionAt,
		&rec.FirstAttemptAt, &rec.RefusedSince, &rec.KeyExpiresAt, &rec.CreatedAt, &rec.ClaimedAt, &rec.EndedAt,
	}
	for i := range rec.Marks {
		times = append(times, &rec.Marks[i].At)
	}
	for _, t := range times {
		if !t.IsZero() {
			*t = t.Add(-by)
		}
	}
	_, err := records.Swap(ctx, rec.Key, store.AtRevision(rec.Revision), rec)
	return err
}
