package dedupe

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/internal/retry"
)

// An Option changes one call of [Do].
type Option func(*callOptions)

type callOptions struct {
	created   *time.Time
	wait      time.Duration
	messageID string
}

// MessageID names the queue message that the call is for. If the message has used up its attempts and its delete is
// lost, it gets [ErrExhausted] again instead of new attempts.
func MessageID(id string) Option { return func(o *callOptions) { o.messageID = id } }

// CreatedAt makes Do refuse an operation that is older than the window: see [Rules.CheckAge]. Save the time with the
// key, and pass the same time on every attempt. A time from a fast clock makes the operation look younger than it is.
// Without this option, a call of any age runs.
func CreatedAt(t time.Time) Option { return func(o *callOptions) { o.created = &t } }

// CheckAge returns [ErrOlderThanWindow] if an operation is so old that the record of its first run may have expired.
func (r Rules) CheckAge(made, now time.Time) error {
	oldest := r.Window - 2*r.SkewMargin
	if now.Sub(made) <= oldest {
		return nil
	}
	return fmt.Errorf("%w: made at %s, which is more than %v ago",
		ErrOlderThanWindow, made.UTC().Format(time.RFC3339), oldest)
}

// Wait makes Do wait for a running attempt before it returns [ErrInProgress]. Zero means one second, and a negative
// value means no wait.
//
// If that attempt completes, Do returns its result. If it is released, Do runs fn, although in mode [Rerun] the attempt
// may have had its effect. Do polls with a back-off from 100 ms, and each poll costs a claim.
func Wait(atMost time.Duration) Option {
	return func(o *callOptions) { o.wait = cmp.Or(atMost, time.Second) }
}

// ClaimWithin repeats [Ledger.Claim] while another attempt runs: see [Wait]. atMost limits only the pauses, because a
// claim that is cut off may still be written.
func (l *Ledger) ClaimWithin(ctx context.Context, req Request, atMost time.Duration) (Answer, error) {
	if atMost <= 0 {
		return l.Claim(ctx, req)
	}
	waiting, cancel := context.WithTimeout(ctx, atMost)
	defer cancel()
	backoff := newBackoff()
	for {
		a, err := l.Claim(ctx, req)
		if err != nil || a.Outcome != OutcomeBusy || waiting.Err() != nil {
			return a, err
		}
		retry.Sleep(waiting, backoff.Next()) // When the time is up, one last claim follows.
		if ctx.Err() != nil {
			return a, nil
		}
	}
}
