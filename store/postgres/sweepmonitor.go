package postgres

import (
	"cmp"
	"context"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
)

// PostgreSQL has no TTL, so the user must run a sweeper that deletes expired records. If they forget, nothing fails and
// the table just grows. This file notices that, and logs a warning.

const (
	sweepCheckInterval = 15 * time.Minute // A Lambda environment must live long enough for two checks.
	sweepWarnInterval  = 24 * time.Hour
	// sweepCheckTimeout is short because the caller of a write waits for the check.
	sweepCheckTimeout = 250 * time.Millisecond
)

// selectUnswept returns the id of the row that a sweeper would take next, or "" if no deletion is overdue.
//
// expires_at has no index, so the query reads at most 1,001 rows by the index on sweep_after, an estimate of the expiry
// that is made at the claim. It samples the newest due rows: if a user sweeps with a plain DELETE, rows that never
// expire pile up at the old end, and would fill the sample. The extra day allows for operations that ended long after
// their claim.
const selectUnswept = `SELECT CASE WHEN EXISTS (
	SELECT FROM (
		SELECT expires_at FROM claimonce_records WHERE sweep_after <= now() - $1::interval - interval '1 day'
		ORDER BY sweep_after DESC LIMIT 1000
	) due WHERE expires_at <= now() - $1::interval
) THEN (SELECT id::text FROM claimonce_records ORDER BY sweep_after LIMIT 1) ELSE '' END`

// A noSweeperWarningState holds the state of [Store.warnIfNoSweeper].
type noSweeperWarningState struct {
	timeout time.Duration // replaces sweepCheckTimeout in tests

	mu        sync.Mutex
	nextCheck time.Time // zero before the first write
	oldest    string    // the last result of selectUnswept
}

// warnIfNoSweeper logs a warning if nothing deletes expired records. It asks the table, so anybody may do the deleting.
// Two checks in a row must find the same oldest row, because a sweeper needs time to catch up after a pause.
//
// Writes drive it. It thus needs no goroutine, and also works on Lambda and without a consumer.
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

	limited, cancel := context.WithTimeout(ctx, cmp.Or(w.timeout, sweepCheckTimeout))
	defer cancel()
	var oldest string
	if s.table.Query(limited, s.pool, selectUnswept, []any{rules.DeletionOverdueAfter}, &oldest) != nil {
		return // The write has succeeded, and a later one checks again.
	}
	if oldest != "" && oldest == w.oldest {
		w.nextCheck = now.Add(sweepWarnInterval)
		s.log.WarnContext(ctx, "nothing has deleted expired records for over a week, so the table keeps growing; "+
			"call RunSweeper of the PostgreSQL store in one process, or schedule claimonce purge --yes --postgres URL",
			"table", tableName)
	}
	w.oldest = oldest
}
