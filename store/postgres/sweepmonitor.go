package postgres

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// PostgreSQL has no TTL, so the user must run a sweeper to delete expired records. If they forget, nothing fails and
// the table just keeps growing. This file detects a missing sweeper and logs a warning.

const (
	sweepCheckInterval = 15 * time.Minute // short enough for two checks in the lifetime of a Lambda environment
	sweepWarnInterval  = 24 * time.Hour
	// sweepCheckTimeout is short because the check blocks the write call that triggered it.
	sweepCheckTimeout = 250 * time.Millisecond
)

// selectUnswept returns the id of the row that a sweeper would process next, or "" if no deletion is overdue.
//
// expires_at is not indexed, so the query reads at most 1,001 rows through the index on sweep_after, which is the
// expiry as estimated when the key was claimed. It samples the newest rows that are due rather than the oldest: if a
// user sweeps with a plain DELETE, rows that never expire accumulate at the start of the index and would fill the
// sample. The extra day allows for operations that finished long after they were claimed.
const selectUnswept = `SELECT CASE WHEN EXISTS (
	SELECT FROM (
		SELECT expires_at FROM claimonce_records WHERE sweep_after <= now() - $1::interval - interval '1 day'
		ORDER BY sweep_after DESC LIMIT 1000
	) due WHERE expires_at <= now() - $1::interval
) THEN (SELECT id::text FROM claimonce_records ORDER BY sweep_after LIMIT 1) ELSE '' END`

// A noSweeperWarningState holds the state of [Store.warnIfNoSweeper].
type noSweeperWarningState struct {
	timeout time.Duration // overrides sweepCheckTimeout in tests

	mu        sync.Mutex
	nextCheck time.Time // zero before the first write
	oldest    string    // the last result of selectUnswept
}

// warnIfNoSweeper logs a warning if expired records are not being deleted. It inspects the table itself, so it does not
// matter which process or tool deletes them. Because a sweeper needs time to catch up after a pause, the warning is
// logged only if two consecutive checks find the same oldest row.
//
// The check is triggered by writes, so it needs no background goroutine and works on Lambda or without a consumer.
func (s *Store) warnIfNoSweeper(ctx context.Context) {
	w := &s.sweepMonitor
	if !w.mu.TryLock() {
		return
	}
	defer w.mu.Unlock()
	now := time.Now()
	if w.nextCheck.IsZero() {
		w.nextCheck = now.Add(sweepCheckInterval)
	}
	if now.Before(w.nextCheck) {
		return
	}
	w.nextCheck = now.Add(sweepCheckInterval)

	queryCtx, cancel := context.WithTimeout(ctx, cmp.Or(w.timeout, sweepCheckTimeout))
	defer cancel()
	var oldest string
	if s.table.Query(queryCtx, s.pool, selectUnswept, []any{rules.DeletionOverdueAfter}, &oldest) != nil {
		return // The write itself succeeded, and a later write will repeat the check.
	}
	if oldest != "" && oldest == w.oldest {
		w.nextCheck = now.Add(sweepWarnInterval)
		s.log.WarnContext(ctx, "expired records have not been deleted for over a week, so the table keeps growing; "+
			"call RunSweeper on the PostgreSQL store in one process, or schedule claimonce purge --yes --postgres URL",
			"table", tableName)
	}
	w.oldest = oldest
}
