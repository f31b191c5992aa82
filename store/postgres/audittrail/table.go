package audittrail

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// A Table is an [audit.Sink] and an [audit.Reader]. It is safe for concurrent use.
type Table struct{ table pgtable.Table }

// New returns a table without calling the database. The table never closes the pool.
func New(pool *pgxpool.Pool) *Table { return &Table{pgtable.Table{Pool: pool, Name: tableName}} }

// Check verifies that the table has the columns and indexes that this release needs. Otherwise the error wraps
// [store.ErrSetup] and says what to do. It needs no privilege on the table.
func (t *Table) Check(ctx context.Context) error { return wrap("check", t.table.Check(ctx, schema())) }

// Only a decision names the column operator. So a worker needs no privilege for it, and cannot forge a decision.
const (
	insertEntry = `INSERT INTO claimonce_audit (time, id, key_hash, event, outcome, entry)
		VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING`
	insertDecision = `INSERT INTO claimonce_audit (time, id, key_hash, event, outcome, entry, operator)
		VALUES ($1, $2, $3, $4, $5, $6, $7) ON CONFLICT DO NOTHING`
)

// Append implements [audit.Sink] with one round trip and one commit, and one more of each to wait for a synchronous
// standby. A repeated entry is stored once.
func (t *Table) Append(ctx context.Context, entries []audit.Entry) error {
	var batch pgx.Batch
	for _, e := range entries {
		if err := t.queue(ctx, &batch, e); err != nil {
			return wrap("append", err)
		}
	}
	var server string
	batch.Queue(`SELECT ` + pgtable.ServerWithoutWait).QueryRow(func(row pgx.Row) error { return row.Scan(&server) })
	ctx, cancel := context.WithTimeout(ctx, pgtable.CallTimeout)
	defer cancel()
	err := pgtable.Explain(ctx, t.table.Pool.SendBatch(ctx, &batch).Close())
	if err == nil {
		err = t.table.Confirm(ctx, server)
	}
	t.table.ResetIfReadOnly(err)
	if errors.Is(err, store.ErrTooLarge) {
		err = errors.Join(audit.ErrRefused, err)
	}
	return wrap("append", err)
}

// queue adds an entry's INSERT to the batch.
func (t *Table) queue(ctx context.Context, batch *pgx.Batch, e audit.Entry) error {
	data, err := json.Marshal(e)
	if err != nil {
		return errors.Join(audit.ErrRefused, err)
	}
	var outcome *string
	if e.IsOutcome() {
		outcome = &e.To
	}
	insert, args := insertEntry, []any{e.Time, e.ID, e.KeyHash, e.Event, outcome, string(data)}
	if e.Operator != "" {
		insert, args = insertDecision, append(args, pgtable.Escape(e.Operator))
	}
	if insert, err = t.table.Qualify(ctx, insert); err != nil {
		return err
	}
	batch.Queue(insert, args...)
	return nil
}

const sweepBatch = `WITH deleted AS (
	DELETE FROM claimonce_audit WHERE (time, id) IN (
		SELECT time, id FROM claimonce_audit WHERE time < now() - $1::interval ORDER BY time LIMIT $2) RETURNING 1
) SELECT count(*), count(*) FROM deleted`

// Sweep deletes the entries that are older than retention by the database's clock, 1,000 with each statement.
// It needs the privileges SELECT and DELETE.
func (t *Table) Sweep(ctx context.Context, retention time.Duration) (deleted int, err error) {
	if retention < time.Hour { // This catches an unset value, and a number of days without a unit.
		return 0, fmt.Errorf("audittrail: sweep: the retention is %v; it must be at least an hour", retention)
	}
	deleted, err = t.table.Sweep(ctx, sweepBatch, retention)
	return deleted, wrap("sweep", err)
}

// RunSweeper calls [Table.Sweep] now and about once a minute, until ctx ends. Errors go to the logger, if there is one.
func (t *Table) RunSweeper(ctx context.Context, retention time.Duration, logger *slog.Logger) {
	pgtable.RunSweeper(ctx, logger, func(ctx context.Context) (int, error) { return t.Sweep(ctx, retention) })
}

func wrap(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("audittrail: %s: %w", what, err)
}
