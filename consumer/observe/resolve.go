package observe

import (
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/operator"
)

// resolveEarlierRun completes a record that an earlier delivery left open, because the handler has now succeeded.
// Otherwise every error that a retry fixes would leave work for a person.
func (o *observer) resolveEarlierRun(j *consumer.Job, a dedupe.Answer, res dedupe.Result) {
	switch a.Outcome { //nolint:exhaustive // The other outcomes leave nothing open.
	case dedupe.OutcomePending, dedupe.OutcomeExhausted:
		o.resolve(j.Context(), j.Ledger, a.Record, res)
	case dedupe.OutcomeBusy:
		// This message is acked. If the other owner is dead, nobody else would ever look at its record.
		j.Go(func(stop context.Context) {
			if rec, dead := awaitOwner(stop, j.Ledger, a.Record); dead {
				o.resolve(stop, j.Ledger, rec, res)
			}
		})
	}
}

// awaitOwner waits until the record's owner has finished, or its lease has run out.
func awaitOwner(ctx context.Context, l *dedupe.Ledger, rec dedupe.Record) (_ dedupe.Record, dead bool) {
	key, owner, margin := rec.Key, rec.Owner, l.Rules().SkewMargin+time.Second
	for retry.Sleep(ctx, rec.LockedUntil.Add(margin).Sub(l.Now())) {
		err := callStore(ctx, func(ctx context.Context) (err error) {
			rec, err = l.Load(ctx, key)
			return err
		})
		if err != nil || rec.State != dedupe.StateInProgress || rec.Owner != owner {
			break
		}
		if !rec.LockedUntil.Add(margin).After(l.Now()) {
			return rec, true
		}
	}
	return rec, false
}

// resolve leaves the record alone if it has changed since it was seen.
func (o *observer) resolve(ctx context.Context, l *dedupe.Ledger, seen dedupe.Record, res dedupe.Result) {
	err := callStore(context.WithoutCancel(ctx), func(ctx context.Context) error {
		const why = "the handler succeeded on another delivery"
		_, err := operator.Resolve(ctx, l, seen, "observe-only mode", why, dedupe.StateCompleted, &res)
		return err
	})
	log := o.log.With("key_hash", seen.Key.Hash())
	switch {
	case err == nil:
		log.InfoContext(ctx, "an open record was resolved by the success of another delivery")
	case !errors.Is(err, dedupe.ErrConflict):
		log.WarnContext(ctx, "an open record could not be resolved by the success of another delivery", "err", err)
	}
}

func callStore(ctx context.Context, call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return guard.Err(func() error { return call(ctx) })
}
