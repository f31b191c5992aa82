package engine

import (
	"time"
	"context"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/retry"
)

// ClaimWithin is [Ledger.Claim] for callers without a loop of their own.
//
// It repeats the claim while another attempt runs. atMost limits only the pauses, because a claim that is cut off may
// still be written. If the outcome is unknown, it lets the recovery's finders ask the provider, and claims again.
func (l *Ledger) ClaimWithin(ctx context.Context, req Request, atMost time.Duration) (Answer, error) {
	a, err := l.claimWhenFree(ctx, req, atMost)
	if finders := l.cfg.Plan.Finders; err == nil && a.Operation == nil && a.Fate() == FatePending && finders != nil {
		if finders.AskIfDue(ctx, l, a.Record) {
			return l.Claim(ctx, req)
		}
	}
	return a, err
}

func (l *Ledger) claimWhenFree(ctx context.Context, req Request, atMost time.Duration) (Answer, error) {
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
