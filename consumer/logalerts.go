package consumer

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
)

// This file writes the log lines that deployments without Prometheus alert on.

// Users' alerts search the log for these tokens, so they must never change. Each is a single word that every log format
// prints unchanged.
const (
	alertNeedsAttention = "claimonce_needs_attention"
	alertFailing        = "claimonce_operations_failing"
)

// These limits match the Prometheus rules and the Lambda alarms.
const (
	maxUnresolvedAge = 20 * time.Minute
	maxUnsentAge     = 10 * time.Minute
	maxUncountedAge  = 15 * time.Minute
	maxOutageAge     = 10 * time.Minute
)

// An alertLogger repeats a line for as long as a problem lasts, so that the alert keeps firing until it is fixed.
type alertLogger struct {
	c                       *Consumer
	startedAt, providerUpAt time.Time
}

func (a *alertLogger) logProblems(ctx context.Context) {
	h := a.c.Health()
	if text := a.describeBacklog(&h); text != "" {
		a.c.log.ErrorContext(ctx, text, "alert", alertNeedsAttention, "waiting", h.Backlog.NeedsAttention)
	}
	if h.ProviderErr == nil {
		a.providerUpAt = time.Now()
	} else if isOlderThan(a.providerUpAt, maxOutageAge) {
		a.c.log.ErrorContext(ctx, "the provider is still unavailable", "alert", alertFailing)
	}
}

// describeBacklog explains why the backlog needs an operator, or returns "" if it doesn't.
func (a *alertLogger) describeBacklog(h *Health) string {
	switch b := &h.Backlog; {
	case h.ReconcilerOff || !a.c.canListRecords(): // This was logged at startup.
		return ""
	case isOlderThan(a.startedAt, maxUncountedAge) && time.Since(b.CountedAt) > maxUncountedAge:
		return "cannot list the operations that need attention; run claimonce doctor"
	case b.NeedsOperator > 0:
		return "operations are waiting for an operator; run claimonce list"
	case isOlderThan(b.UnsentSince, maxUnsentAge):
		return "outbox messages are still unsent; run claimonce list"
	case isOlderThan(b.NeedsAttentionSince, maxUnresolvedAge):
		return "lookups are not resolving unknown outcomes; run claimonce list"
	}
	return ""
}

func isOlderThan(t time.Time, age time.Duration) bool { return !t.IsZero() && time.Since(t) > age }

// persistentAttempt returns the attempt at which a failure no longer looks transient. With the default backoff, the
// tenth starts four to nine minutes after the first.
func (t *deliveryTask) persistentAttempt() int {
	const usual = 10
	limit := t.ReceiveBudget().Limit
	if limit >= 5 { // Don't wait for the last delivery, which can be delayed by an hour.
		limit--
	}
	return min(usual, cmp.Or(limit, usual), t.route.engine.Rules().MaxAttempts)
}

// logPersistentFailure logs an operation that keeps failing, unless such operations are rare. It considers only one
// attempt of each operation, so an alert that counts the lines counts operations, however many workers retry them.
func (t *deliveryTask) logPersistentFailure(r *engine.RunResult) {
	result := r.MessageOutcome()
	if result == engine.MessageCompleted {
		t.route.failures.addSuccess()
		return
	}
	failed := result == engine.MessageRetry || result == engine.MessageExhausted
	if !failed || r.RetryAfter > 0 || r.Unavailable || t.Interrupted() {
		return
	}
	if t.op.Attempt() == t.persistentAttempt() && t.route.failures.addFailure() {
		t.route.log.ErrorContext(t.Context(), "several operations keep failing", "alert", alertFailing, t.KeyAttr())
	}
}

// A failureBucket is a leaky bucket that persistent failures fill and successes drain. It keeps a busy queue's
// occasional poison messages from adding up to an alert.
type failureBucket struct {
	mu    sync.Mutex
	level int
}

const (
	failureWeight     = 20 // the number of successes that offset one failure
	failureBucketSize = 2 * failureWeight
)

func (b *failureBucket) addSuccess() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.level = max(b.level-1, 0)
}

func (b *failureBucket) addFailure() (overflowed bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	level := b.level + failureWeight
	b.level = min(level, failureBucketSize)
	return level > failureBucketSize
}
