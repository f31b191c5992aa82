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

	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres/internal/pgtable"
)

// A Table is an [audit.Sink] and an [audit.Reader]. It is safe for concurrent use.
//
// Invariants:
//   - Entries are never updated, and a duplicate entry is stored only once. Only [Table.Sweep] deletes entries.
//   - An entry counts as an operator's decision only if its row's operator column is set.
type Table struct{ table pgtable.Table }

// New returns a Table that uses pool. It does not contact the database, and the Table never closes the pool.
func New(pool *pgxpool.Pool) *Table { return &Table{pgtable.Table{Pool: pool, Name: tableName}} }

// Check verifies that the table has the columns and indexes that this release requires. If it does not, the error wraps
// [store.ErrMisconfigured] and explains how to fix the table. Check requires no privileges on the table.
func (t *Table) Check(ctx context.Context) error {
	return wrapError("check", t.table.Check(ctx, schema()))
}

// Only insertDecision mentions the operator column, so the workers' role needs no privilege on that column. Don't grant
// one: with INSERT on the whole table, a compromised worker could forge an operator's decision.
const (
	insertEntry = `INSERT INTO claimonce_audit (time, id, key_hash, event, outcome, entry)
		VALUES ($1, $2, $3, $4, $5, $6) ON CONFLICT DO NOTHING`
	insertDecision = `INSERT INTO claimonce_audit (time, id, key_hash, event, outcome, entry, operator)
		VALUES ($1, $2, $3, $4, $5, $6, $7) ON CONFLICT DO NOTHING`
)

// Append implements [audit.Sink]. It takes one round trip and one commit, plus one more of each if it has to wait for a
// synchronous standby. A duplicate entry is stored only once.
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

// Sweep deletes the entries that are older than retention according to the database's clock, in batches of 1,000. It
// requires the SELECT and DELETE privileges.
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

// RunSweeper calls [Table.Sweep] immediately and then about once a minute until ctx is done. It logs errors to logger,
// or to [slog.Default] if logger is nil.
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
	// The hash is only 64 bits long, so filter out collisions, which could expose another tenant's entries.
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

// EachDecision is like [Table.Decisions], but passes each entry to visit instead of holding them all in memory. An
// import writes an entry for every key. EachDecision makes one indexed query per 1,000 entries, and stops at the first
// error, including one from visit.
func (t *Table) EachDecision(ctx context.Context, since time.Time, visit func(audit.Entry) error) error {
	const (
		pageSize  = 1000
		order     = ` ORDER BY time, id COLLATE "C" LIMIT $1`
		firstPage = `operator IS NOT NULL AND time >= $2` + order
		nextPage  = `operator IS NOT NULL AND time >= $2::text::timestamptz
			AND (time > $2::text::timestamptz OR id COLLATE "C" > $3)` + order
	)
	rows, err := t.queryRows(ctx, firstPage, pageSize, since)
	for err == nil {
		for _, row := range rows {
			if err := visit(row.decodeEntry()); err != nil {
				return err
			}
		}
		if len(rows) < pageSize {
			return nil
		}
		last := rows[len(rows)-1]
		rows, err = t.queryRows(ctx, nextPage, pageSize, last.Time, last.ID)
	}
	return err
}

// Dropped returns the markers for dropped audit entries that were recorded at or after since.
func (t *Table) Dropped(ctx context.Context, since time.Time) ([]audit.Entry, error) {
	return t.queryEntries(ctx, `event = 'dropped' AND time >= $1`, since)
}

// queryEntries returns the entries whose rows match the where clause. A worker can write any entry but cannot set the
// operator column, so an entry that claims to be from an operator is marked with [audit.Entry.AsUnverified] if that
// column is NULL.
func (t *Table) queryEntries(ctx context.Context, where string, args ...any) (entries []audit.Entry, err error) {
	rows, err := t.queryRows(ctx, where, args...)
	for _, row := range rows {
		entries = append(entries, row.decodeEntry())
	}
	return entries, err
}

func (t *Table) queryRows(ctx context.Context, where string, args ...any) (rows []rawRow, _ error) {
	statement := `SELECT json_agg(json_build_object('Time', time, 'ID', id, 'Entry', entry,
		'Decided', operator IS NOT NULL) ORDER BY time, id COLLATE "C")
		FROM (SELECT time, id, operator, entry FROM claimonce_audit WHERE ` + where + `) AS found`
	if err := t.table.Query(ctx, t.table.Pool, statement, args, &rows); err != nil {
		return nil, wrapError("read", err)
	}
	return rows, nil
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
		at, _ := time.Parse(time.RFC3339, row.Time) // The marker is still useful if the time cannot be parsed.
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
// Apply each file once, in filename order. A file never changes after it is released.
func Migrations() fs.FS {
	files, _ := fs.Sub(migrationFiles, "migrations") // It fails only for a malformed name.
	return files
}

// Migrate creates the table or adds any missing columns and indexes. It behaves like
// [github.com/claimonce/claimonce/store/postgres.Migrate].
func Migrate(ctx context.Context, pool *pgxpool.Pool) (added []string, err error) {
	added, err = schema().Migrate(ctx, pool)
	return added, wrapError("migrate", err)
}

// schema lists what each migration file adds. Read the rules in [pgtable.Schema] before you add a migration.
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
