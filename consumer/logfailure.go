package consumer

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/reasons"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// logAttempt writes the one line of a failed attempt. It cannot wait for the end of the delivery, because a held
// message has many attempts in one delivery.
func (j *job) logAttempt(attempt int, r *engine.Report, d queue.Disposal) {
	if r.HandlerErr == nil || !j.Started() {
		return
	}
	j.failure = j.route.ledger.Show(r.HandlerErr)
	level, text := slog.LevelWarn, "handler failed"
	args := []any{"err", j.failure, "attempt", attempt, "next", nextAfter(r, d)}
	if d.Disposition == queue.Nacked {
		args = append(args, "in", d.Delay.Round(100*time.Millisecond))
	}
	if r.Delay > 0 {
		args = append(args, "retry_after", r.Delay)
	}
	args = append(args, "key_hash", j.KeyHash(), "message_id", j.Message.ID)
	if p, ok := errors.AsType[*dedupe.PanicError](r.HandlerErr); ok {
		level, text = slog.LevelError, "handler panicked"
		args = append(args, "panic", guard.Text(p.Value), "stack", string(p.Stack))
	}
	j.route.log.Log(j.Context(), level, text, args...)
}

// nextAfter says what happens to a message after a failed attempt.
func nextAfter(r *engine.Report, d queue.Disposal) string {
	switch {
	case d.Disposition == queue.Acked:
		return "ack"
	case d.Disposition == queue.DeadLettered:
		return "dead letter"
	case d.Disposition == queue.Abandoned:
		return "redelivery"
	case r.State == store.StateUnknown:
		return "check whether the outcome is resolved"
	case d.Disposition == queue.Nacked:
		return "retry"
	}
	return "retry when the outage ends"
}

func (j *job) logDeadLetter(ctx context.Context, d queue.Disposal) {
	args := []any{"reason", d.Reason}
	for _, a := range [][2]string{
		{"err", j.causeOf(d)},
		{"in_doubt", j.history.InDoubt},
		{"finished", j.history.Finished},
		{"redrive", j.history.Redrive},
		{"key_hash", j.KeyHash()},
		{"message_id", j.Message.ID},
	} {
		if a[1] != "" {
			args = append(args, a[0], a[1])
		}
	}
	if d.Attempts > 0 {
		args = append(args, "attempts", d.Attempts, "state", j.history.State.String())
	}
	j.route.log.WarnContext(ctx, "dead letter", args...)
}

// causeOf returns what the log may say about the cause of a dead letter.
func (j *job) causeOf(d queue.Disposal) string {
	switch d.Reason {
	case deadletter.Failed, deadletter.GivenUp, deadletter.Permanent, deadletter.Exhausted, deadletter.Pending:
		return cmp.Or(j.failure, j.route.ledger.ShowReason(j.stored))
	case deadletter.MalformedBody: // The application's decoder or KeyFunc may quote the body.
		return cmp.Or(j.failure, "the body cannot be decoded; the dead letter has the error")
	}
	// The line has the advice under "redrive".
	before, after, _ := strings.Cut(d.Detail, reasons.Advice(d.Reason))
	return strings.TrimSuffix(before, "; ") + after
}
