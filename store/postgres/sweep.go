package postgres

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// sweepAfter estimates at the claim when a record will have expired. The column is indexed, so workers never update it.
// Their updates then touch no index: https://www.postgresql.org/docs/current/storage-hot.html
func sweepAfter(rec store.Record) time.Time {
	return cmp.Or(rec.ExpiresAt, rec.ClaimedAt.Add(rec.Window).Add(time.Hour))
}

// sweepBatch deletes the due rows that have expired, and postpones the others. The hour allows for clock skew.
const sweepBatch = `
WITH due AS (
	SELECT id, expires_at <= now() - interval '1 hour' AND record -> 'schema' <= to_jsonb($1::int) AS expired
	FROM claimonce_records WHERE sweep_after <= now() - interval '1 hour'
	ORDER BY sweep_after LIMIT $2 FOR UPDATE SKIP LOCKED
), deleted AS (
	DELETE FROM claimonce_records WHERE id = ANY (ARRAY(SELECT id FROM due WHERE expired))
), postponed AS (
	UPDATE claimonce_records SET sweep_after = greatest(expires_at, now())
	WHERE id = ANY (ARRAY(SELECT id FROM due WHERE expired IS NOT TRUE))
)
SELECT count(*), count(*) FILTER (WHERE expired) FROM due`

// Sweep deletes expired records, from one to two hours after the end of their window by the database's clock. It uses
// an index and one statement for each 1,000 rows. Any number of processes may sweep at once.
//
// Sweeping only frees space: an expired record counts as absent anyway.
func (s *Store) Sweep(ctx context.Context) (deleted int, err error) {
	deleted, err = s.table.Sweep(ctx, sweepBatch, store.SchemaVersion)
	return deleted, wrap("sweep", err)
}

// RunSweeper calls [Store.Sweep] now and about once a minute, until ctx ends. Errors go to the logger, if there is one.
func (s *Store) RunSweeper(ctx context.Context, logger *slog.Logger) {
	pgtable.RunSweeper(ctx, logger, s.Sweep)
}
