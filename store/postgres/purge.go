package postgres

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/internal/recordscrub"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// Purge reads one page of the table and deletes the expired records in it, using two statements. A key that has been
// claimed again keeps its new record. Because the caller's clock may be fast, a record must also have expired according
// to the database's clock. A full purge reads every row, so prefer [Store.Sweep] for routine cleanup.
func (s *Store) Purge(ctx context.Context, p store.PurgeRequest) (store.PurgeResult, error) {
	if p.ExpiredBy.IsZero() {
		return store.PurgeResult{}, errors.New("postgres: purge: ExpiredBy is not set; use Rules.ExpiryCutoff(now)")
	}
	page, err := s.readPage(ctx, pageQuery{
		afterID: p.Cursor, limit: p.Limit, args: []any{p.ExpiredBy},
		selectExpr: `CASE WHEN expires_at <= least($4, now()) THEN record - 'result' END`,
	})
	result := store.PurgeResult{NextCursor: page.NextCursor, Scanned: page.Scanned, Deleted: len(page.Records)}
	if err == nil && !p.DryRun {
		result.Deleted, err = s.remove(ctx, p, page.Records...)
	}
	if err != nil {
		return store.PurgeResult{NextCursor: p.Cursor}, wrapError("purge", err)
	}
	return result, nil
}

// Remove deletes a record that has expired by the given time. Call it after exporting the record.
// removed is false if the record has not expired, has changed, or is already gone.
func (s *Store) Remove(ctx context.Context, rec store.Record, expiredBy time.Time) (removed bool, err error) {
	deleted, err := s.remove(ctx, store.PurgeRequest{ExpiredBy: expiredBy}, rec)
	return deleted == 1, wrapError("remove", err)
}

// Strip shrinks a finished record that will never expire because reconcile.Void blocked some of its downstream keys. It
// removes the result, labels and provider ids, so export the record first. A partially completed record keeps its
// provider ids.
//
// stripped is false if there is nothing to remove, the result may still be needed, or the record has changed. Strip
// has no effect on any other kind of record, so do not rely on it to erase personal data.
func (s *Store) Strip(ctx context.Context, rec store.Record) (stripped bool, err error) {
	return recordscrub.RemoveUnneededData(ctx, s, rec)
}

const deleteUnchangedSQL = `WITH deleted AS (
	DELETE FROM claimonce_records r USING unnest($1::bytea[], $2::text[]) AS seen (id, revision)
	WHERE r.id = seen.id AND record ->> 'revision' = seen.revision AND expires_at <= least($3, now()) RETURNING 1
) SELECT count(*) FROM deleted`

func (s *Store) remove(ctx context.Context, p store.PurgeRequest, records ...store.Record) (deleted int, err error) {
	ids, revisions := make([][]byte, len(records)), make([]string, len(records))
	for i, rec := range records {
		if p.Wait != nil {
			if err := p.Wait(ctx); err != nil {
				return 0, err
			}
		}
		ids[i] = rowIDOf(rec.Key)
		revisions[i] = pgtable.EscapeText(rec.Revision)
	}
	err = s.table.Query(ctx, s.pool, deleteUnchangedSQL, []any{ids, revisions, p.ExpiredBy}, &deleted)
	return deleted, err
}

// earliestSweepTime estimates when a newly inserted record will have expired. The estimate is stored in the indexed
// sweep_after column, which Sweep searches and workers never update. Workers do update expires_at, so indexing that
// column instead would prevent cheap heap-only updates: https://www.postgresql.org/docs/current/storage-hot.html
func earliestSweepTime(rec store.Record) time.Time {
	return cmp.Or(rec.ExpiresAt, rec.Lease.ClaimedAt.Add(rec.Window).Add(time.Hour))
}

// sweepBatchSQL takes a batch of rows whose sweep_after has passed, deletes those that have expired, and postpones the
// rest. The one-hour margin allows for clock skew.
const sweepBatchSQL = `
WITH due AS (
	SELECT id, expires_at <= least(now(), $3) - interval '1 hour'
		AND record -> 'schema' <= to_jsonb($2::int) AS expired
	FROM claimonce_records WHERE sweep_after <= now() - interval '1 hour'
	ORDER BY sweep_after LIMIT $1 FOR UPDATE SKIP LOCKED
), deleted AS (
	DELETE FROM claimonce_records WHERE id = ANY (ARRAY(SELECT id FROM due WHERE expired))
), postponed AS (
	UPDATE claimonce_records SET sweep_after = greatest(expires_at, now())
	WHERE id = ANY (ARRAY(SELECT id FROM due WHERE expired IS NOT TRUE))
)
SELECT count(*), count(*) FILTER (WHERE expired) FROM due`

// Sweep deletes expired records, since PostgreSQL has no built-in TTL. A record is deleted one to two hours after it
// expires according to both the database's clock and the local clock. Sweep uses an index and runs one statement per
// 1,000 rows. Any number of processes may sweep concurrently.
//
// Sweeping is needed only to free space: an expired record is treated as absent even before it is deleted.
func (s *Store) Sweep(ctx context.Context) (deleted int, err error) {
	deleted, err = s.table.Sweep(ctx, sweepBatchSQL, store.SchemaVersion, time.Now())
	return deleted, wrapError("sweep", err)
}

// RunSweeper calls [Store.Sweep] immediately and then about once a minute until ctx is done. It logs errors to logger,
// or to [slog.Default] if logger is nil.
//
// If expired records are not being deleted, an active store logs a daily warning to its consumer's logger or to
// [slog.Default].
func (s *Store) RunSweeper(ctx context.Context, logger *slog.Logger) {
	pgtable.RunSweeper(ctx, logger, s.Sweep)
}
