package pgaudit

import (
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/stdext/configcheck"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// A Table is an [audit.Sink] and an [audit.Reader]. It is safe for concurrent use.
//
// Invariants:
//   - Entries are only inserted, and a repeated one is stored once. Only [Table.Sweep] deletes.
//   - An entry counts as an operator's decision only if its row has the column operator.
type Table struct{ table pgtable.Table }

// New returns a table without calling the database. The table never closes the pool.
func New(pool *pgxpool.Pool) *Table { return &Table{pgtable.Table{Pool: pool, Name: tableName}} }

// Check verifies that the table has the columns and indexes that this release needs. Otherwise the error wraps
// [store.ErrMisconfigured] and says what to do. It needs no privilege on the table.
func (t *Table) Check(ctx context.Context) error {
	return wrapError("check", t.table.Check(ctx, schema()))
}

// Only the INSERT for an operator's decision names the column operator. So the workers' role needs no privilege on that
// column. Don't grant it: with INSERT on the whole table, a compromised worker could forge a decision.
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
		if err := t.queueInsert(ctx, &batch, e); err != nil {
			return wrapError("append", err)
		}
	}
	var server string
	batch.Queue(`SELECT ` + pgtable.ServerIDNoWaitExpr).QueryRow(func(row pgx.Row) error { return row.Scan(&server) })
	ctx, cancel := context.WithTimeout(ctx, pgtable.CallTimeout)
	defer cancel()
	err := pgtable.WithAdvice(ctx, t.table.Pool.SendBatch(ctx, &batch).Close())
	if err == nil {
		err = t.table.AwaitReplication(ctx, server)
	}
	t.table.ResetIfReadOnly(err)
	if errors.Is(err, store.ErrTooLarge) {
		err = errors.Join(audit.ErrRejected, err)
	}
	return wrapError("append", err)
}

// queueInsert adds an entry's INSERT to the batch.
func (t *Table) queueInsert(ctx context.Context, batch *pgx.Batch, e audit.Entry) error {
	data, err := json.Marshal(e)
	if err != nil {
		return errors.Join(audit.ErrRejected, err)
	}
	var outcome *string
	if e.IsOutcome() {
		outcome = &e.To
	}
	insert, args := insertEntry, []any{e.Time, e.ID, e.KeyHash, e.Event, outcome, string(data)}
	if e.Operator != "" {
		insert, args = insertDecision, append(args, pgtable.EscapeText(e.Operator))
	}
	if insert, err = t.table.QualifyTableName(ctx, insert); err != nil {
		return err
	}
	batch.Queue(insert, args...)
	return nil
}

const sweepBatchSQL = `WITH deleted AS (
	DELETE FROM claimonce_audit WHERE (time, id) IN (
		SELECT time, id FROM claimonce_audit WHERE time < now() - $2::interval ORDER BY time LIMIT $1) RETURNING 1
) SELECT count(*), count(*) FROM deleted`

// Sweep deletes the entries that are older than retention by the database's clock, 1,000 with each statement.
// It needs the privileges SELECT and DELETE.
func (t *Table) Sweep(ctx context.Context, retention time.Duration) (deleted int, err error) {
	if err := configcheck.CheckMissingTimeUnit("the retention", retention, time.Hour); err != nil {
		return 0, wrapError("sweep", err)
	}
	if retention <= 0 {
		return 0, fmt.Errorf("pgaudit: sweep: the retention is %v; it must be at least an hour", retention)
	}
	deleted, err = t.table.Sweep(ctx, sweepBatchSQL, retention)
	return deleted, wrapError("sweep", err)
}

// RunSweeper calls [Table.Sweep] now and about once a minute, until ctx ends. Errors go to the logger, if there is one.
func (t *Table) RunSweeper(ctx context.Context, retention time.Duration, logger *slog.Logger) {
	pgtable.RunSweeper(ctx, logger, func(ctx context.Context) (int, error) { return t.Sweep(ctx, retention) })
}

func wrapError(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("pgaudit: %s: %w", what, err)
}

// HistoryByHash implements [audit.Reader] with one indexed query.
func (t *Table) HistoryByHash(ctx context.Context, tenant, operation, hash string) ([]audit.Entry, error) {
	entries, err := t.queryEntries(ctx, `key_hash = $1`, hash)
	// The hash has only 64 bits. A collision must not show another tenant's entries.
	return slices.DeleteFunc(entries, func(e audit.Entry) bool {
		return e.Event != audit.EventDropped && (e.Tenant != tenant || e.Operation != operation)
	}), err
}

// Outcomes implements [audit.Reader] with one indexed query.
func (t *Table) Outcomes(ctx context.Context, since time.Time, limit int) ([]audit.Entry, bool, error) {
	all, err := t.queryEntries(ctx,
		`outcome IS NOT NULL AND time >= $1 ORDER BY time DESC, id COLLATE "C" DESC LIMIT $2`,
		since, limit+1)
	newest := all[max(0, len(all)-limit):]
	corrupt := func(e audit.Entry) bool { return e.Event == audit.EventDropped }
	return slices.DeleteFunc(newest, corrupt), len(all) > limit, err
}

// Decisions implements [audit.Reader] with one indexed query.
func (t *Table) Decisions(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.queryEntries(ctx, `operator IS NOT NULL AND time >= $1`, since)
}

// Dropped returns the entries that mark missing entries, from since on.
func (t *Table) Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.queryEntries(ctx, `event = 'dropped' AND time >= $1`, since)
}

// queryEntries returns the entries of some rows. A worker may write any entry, but not the column operator. So an entry
// that names an operator without that column is [audit.Entry.AsUnverified].
func (t *Table) queryEntries(ctx context.Context, where string, args ...any) (entries []audit.Entry, err error) {
	statement := `SELECT json_agg(json_build_object('Time', time, 'ID', id, 'Entry', entry,
		'Decided', operator IS NOT NULL) ORDER BY time, id COLLATE "C")
		FROM (SELECT time, id, operator, entry FROM claimonce_audit WHERE ` + where + `) AS found`
	var rows []rawRow
	if err := t.table.Query(ctx, t.table.Pool, statement, args, &rows); err != nil {
		return nil, wrapError("read", err)
	}
	for _, row := range rows {
		entries = append(entries, row.decodeEntry())
	}
	return entries, nil
}

// A rawRow keeps its entry as raw JSON, so that one malformed row, which any worker can write, does not fail the whole
// query. Such a row is reported as a dropped entry.
type rawRow struct {
	Time, ID string
	Entry    json.RawMessage
	Decided  bool
}

func (row rawRow) decodeEntry() audit.Entry {
	var e audit.Entry
	if err := json.Unmarshal(row.Entry, &e); err != nil {
		at, _ := time.Parse(time.RFC3339, row.Time) // The marker is useful without a time too.
		return audit.Entry{ID: row.ID, Time: at.UTC(), Event: audit.EventDropped, Dropped: 1, DroppedSince: at.UTC()}
	}
	if e.Operator != "" && !row.Decided {
		return e.AsUnverified()
	}
	return e
}

const tableName = "claimonce_audit"

//go:embed migrations/*.sql
var migrationFiles embed.FS

// Migrations returns the numbered SQL files that create and upgrade the table, for your own migration tool.
// Apply each once, in the order of their names. A released file never changes.
func Migrations() fs.FS {
	files, _ := fs.Sub(migrationFiles, "migrations") // It fails only for a malformed name.
	return files
}

// Migrate creates the table, or adds the columns and indexes that it lacks.
// It works as [github.com/claimonce/claimonce/store/postgres.Migrate] does.
func Migrate(ctx context.Context, pool *pgxpool.Pool) (added []string, err error) {
	added, err = schema().Migrate(ctx, pool)
	return added, wrapError("migrate", err)
}

// schema lists what each file adds. Read the rules of [pgtable.Schema] before you add a migration.
func schema() pgtable.Schema {
	return pgtable.Schema{Table: tableName, Files: Migrations(), Migrations: []pgtable.Migration{{
		File: "001_create_claimonce_audit.sql",
		Columns: []pgtable.Column{
			{Name: "time", Type: "timestamp with time zone NOT NULL"},
			{Name: "id", Type: "text NOT NULL"},
			{Name: "key_hash", Type: "text NOT NULL"},
			{Name: "event", Type: "text NOT NULL"},
			{Name: "operator", Type: "text"},
			{Name: "outcome", Type: "text"},
			{Name: "entry", Type: "json NOT NULL"},
		},
		Indexes: []pgtable.Index{
			{Name: "claimonce_audit_pkey", Unique: true, Using: `btree ("time", id)`},
			{Name: "claimonce_audit_history", Using: "btree (key_hash)"},
			{Name: "claimonce_audit_outcomes", Using: `btree ("time", id COLLATE "C") WHERE (outcome IS NOT NULL)`},
			{Name: "claimonce_audit_decisions", Using: `btree ("time") WHERE (operator IS NOT NULL)`},
			{Name: "claimonce_audit_dropped", Using: `btree ("time") WHERE (event = 'dropped'::text)`},
		},
	}}}
}
