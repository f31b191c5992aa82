package engine

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/wiretap"
)

// AskIfDue is for callers without a loop of their own. If a claim has met an unknown outcome, it lets the recovery's
// finders ask the provider. It reports whether the record has changed, so that another claim makes sense.
//
// The finders complete nothing, even on the ledger of a Call's worker: the caller has a handler of its own.
func (l *Ledger) AskIfDue(ctx context.Context, a *Answer) (changed bool) {
	finders := l.cfg.Plan.Finders
	return finders != nil && a.Operation == nil && a.Fate() == FatePending &&
		finders.AskIfDue(wiretap.Unwatched(ctx), l.ForCall(""), a.Record)
}

// ClaimWithin is [Ledger.Claim], repeated while another attempt runs.
// atMost limits only the pauses, because a claim that is cut off may still be written.
func (l *Ledger) ClaimWithin(ctx context.Context, req Request, atMost time.Duration) (Answer, error) {
	if atMost <= 0 {
		return l.Claim(ctx, req)
	}
	waiting, cancel := context.WithTimeout(ctx, atMost)
	defer cancel()
	backoff := newBackoff()
	for {
		a, err := l.Claim(ctx, req)
		if err != nil || a.Outcome != rules.OutcomeBusy || waiting.Err() != nil {
			return a, err
		}
		retry.Sleep(waiting, backoff.Next()) // When the time is up, one last claim follows.
		if ctx.Err() != nil {
			return a, nil
		}
	}
}
