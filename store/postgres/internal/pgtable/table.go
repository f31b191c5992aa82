package pgtable

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/store"
)

// A Table runs statements on one of claimonce's tables. It is safe for concurrent use.
//
// Some statements run in the application's own transaction, whose search_path could resolve to a different table with
// the same name. A Table therefore looks up its fully qualified name on first use, using the pool's search_path. The
// application's transaction then either reaches the right table or, if it is on a different database, fails.
type Table struct {
	Pool      *pgxpool.Pool
	Name      string // unqualified table name
	ConfigErr error  // set if the pool could not be created; returned by every call

	fullName    atomic.Pointer[string]
	replication replicationWaiter
	failover    failoverDetector
}

const selectFullName = `SELECT format('%I.%s.%I', current_database(), relnamespace::regnamespace, relname)
	FROM pg_class WHERE oid = $1::text::regclass`

// FullName returns the table's quoted name, qualified with its database and schema. The name is cached after the first
// successful lookup.
func (t *Table) FullName(ctx context.Context) (string, error) {
	if t.ConfigErr != nil {
		return "", t.ConfigErr
	}
	if t.fullName.Load() == nil {
		var name string
		if err := ScanRow(ctx, t.Reader(), selectFullName, []any{t.Name}, &name); err != nil {
			return "", err
		}
		t.fullName.CompareAndSwap(nil, &name)
	}
	return *t.fullName.Load(), nil
}

// QualifyTableName replaces the table's name in a statement with its full name.
func (t *Table) QualifyTableName(ctx context.Context, statement string) (string, error) {
	name, err := t.FullName(ctx)
	return strings.ReplaceAll(statement, t.Name, name), err
}

// Query is like [ScanRow], but first qualifies the table's name in the statement. If db is the pool, a SELECT goes
// through [Table.Read] to avoid reading stale rows from the old primary after a switchover.
func (t *Table) Query(ctx context.Context, db Querier, statement string, args []any, dest ...any) error {
	if db == t.Pool && strings.HasPrefix(statement, "SELECT") {
		db = t.Reader()
	}
	statement, err := t.QualifyTableName(ctx, statement)
	if err == nil {
		err = ScanRow(ctx, db, statement, args, dest...)
	}
	t.ResetIfReadOnly(err)
	return err
}

// CallTimeout limits each database call, so that a call on an unresponsive connection can be retried before the default
// lease expires.
const CallTimeout = 10 * time.Second

// A Querier runs single-row queries. It can be the pool, a [Table.Reader] or a transaction.
type Querier interface {
	QueryRow(ctx context.Context, statement string, args ...any) pgx.Row
}

// ScanRow runs a statement that returns one row.
func ScanRow(ctx context.Context, db Querier, statement string, args []any, dest ...any) error {
	ctx, cancel := context.WithTimeout(ctx, CallTimeout)
	defer cancel()
	autocommit := false
	switch db.(type) {
	case *pgxpool.Pool, failoverAwareQuerier:
		autocommit = true
	}
	for {
		// If the default isolation level is stricter than READ COMMITTED, a statement that loses a race must be
		// retried.
		const serializationFailure = "40001"
		err := db.QueryRow(ctx, statement, args...).Scan(dest...)
		if !autocommit || SQLState(err) != serializationFailure {
			return WithAdvice(ctx, err)
		}
	}
}

// SQLState returns the SQLSTATE code of a server error, or "" if err has none. The codes are listed at
// https://www.postgresql.org/docs/current/errcodes-appendix.html
func SQLState(err error) string {
	var coded interface{ SQLState() string } // pgx and lib/pq
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	var fields interface{ Field(name byte) string } // bun's pgdriver
	if errors.As(err, &fields) {
		return fields.Field('C')
	}
	return ""
}

// WithAdvice wraps an error that only an operator can fix with [store.ErrMisconfigured] and advice on how to fix it.
func WithAdvice(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil && !errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	}
	var advice string
	switch SQLState(err) {
	case "42P01": // undefined_table
		// Advise checking the search_path first. If the table exists elsewhere, a new one would hide all its records.
		advice = "if claimonce has run before, correct the search_path or the database: with a new table, " +
			"finished operations would run again; for a new installation, " + createTableHint
	case "42703": // undefined_column
		advice = `the table is missing a column: run "claimonce table check --postgres URL" to see how to add it`
	case "3F000": // invalid_schema_name
		advice = "if claimonce has run before, correct the search_path or the database: with a new schema, " +
			"finished operations would run again; for a new installation, create the schema named in the search_path"
	case "42501": // insufficient_privilege
		advice = "grant the privileges listed in docs/postgres.md"
	case "28000", "28P01", "3D000": // invalid authorization, password or database
		advice = "correct the user, password or database in the connection settings"
	case "26000", "42P05": // a prepared statement is missing or already exists
		advice = "behind a connection pooler, add default_query_exec_mode=exec to the URL"
	case "54000": // program_limit_exceeded
		return fmt.Errorf("%w: %w", store.ErrTooLarge, err)
	default:
		return err
	}
	return configError(err, advice)
}

func configError(err error, advice string) error {
	return fmt.Errorf("%w: %w: %s", store.ErrMisconfigured, err, advice)
}

const escapePrefix = "base64:"

// EscapeText encodes arbitrary bytes for text and jsonb columns, which reject NUL and invalid UTF-8. Ordinary text is
// returned unchanged.
func EscapeText(s string) string {
	if utf8.ValidString(s) && !strings.Contains(s, "\x00") && !strings.HasPrefix(s, escapePrefix) {
		return s
	}
	return escapePrefix + base64.StdEncoding.EncodeToString([]byte(s))
}

// UnescapeText is the inverse of [EscapeText].
func UnescapeText(s string) (string, error) {
	encoded, ok := strings.CutPrefix(s, escapePrefix)
	if !ok {
		return s, nil
	}
	raw, err := base64.StdEncoding.DecodeString(encoded)
	return string(raw), err
}

// BatchSize is the default number of rows processed by one statement.
const BatchSize = 1000

// Sweep deletes expired rows, which is necessary because PostgreSQL has no TTL. It runs statement repeatedly until it
// finds less than a full batch. The statement receives the batch size as $1, followed by args, and must return the
// number of rows found and the number deleted.
func (t *Table) Sweep(ctx context.Context, statement string, args ...any) (total int, err error) {
	for {
		var found, deleted int
		if err := t.Query(ctx, t.Pool, statement, append([]any{BatchSize}, args...), &found, &deleted); err != nil {
			return total, err
		}
		total += deleted
		if found < BatchSize {
			return total, nil
		}
	}
}

// RunSweeper calls sweep immediately and then about once a minute until ctx is done. A nil logger means [slog.Default].
func RunSweeper(ctx context.Context, logger *slog.Logger, sweep func(context.Context) (int, error)) {
	logger = cmp.Or(logger, slog.Default())
	for {
		if _, err := sweep(ctx); err != nil && ctx.Err() == nil {
			logger.ErrorContext(ctx, "failed to delete expired rows; retrying in a minute", "err", err)
		}
		if !backoff.Sleep(ctx, backoff.AddJitter(time.Minute)) {
			return
		}
	}
}
