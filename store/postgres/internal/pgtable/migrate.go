package pgtable

import (
	"context"
	"fmt"
	"io/fs"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// Migrate brings the table up to date and returns the names of the migration files it applied and the indexes it built.
// If the table still differs from the schema in a way that only an operator can fix, Migrate returns the same error as
// [Table.Check].
func (s Schema) Migrate(ctx context.Context, pool *pgxpool.Pool) (added []string, err error) {
	catalog, err := ReadCatalog(ctx, pool, s.Table)
	if err != nil || s.compareWithCatalog(catalog) == nil { // An up-to-date table requires no lock or privileges.
		return nil, err
	}
	unlock, err := lockMigrations(ctx, pool)
	if err != nil {
		return nil, WithAdvice(ctx, err)
	}
	defer unlock()
	for _, m := range s.Migrations {
		more, err := s.applyMigration(ctx, pool, m)
		added = append(added, more...)
		if err != nil {
			return added, fmt.Errorf("%s: %w", m.File, wrapMigrationError(ctx, err))
		}
	}
	if catalog, err = ReadCatalog(ctx, pool, s.Table); err != nil {
		return added, err
	}
	return added, s.compareWithCatalog(catalog)
}

// applyMigration runs m's file if it adds columns and has not been applied yet. Otherwise it builds any of m's indexes
// that are missing or invalid.
func (s Schema) applyMigration(ctx context.Context, pool *pgxpool.Pool, m Migration) (added []string, err error) {
	catalog, err := ReadCatalog(ctx, pool, s.Table) // Another process may have migrated while we waited for the lock.
	switch {
	case err != nil:
		return nil, err
	case catalog.needsMigration(m):
		if err := s.runMigrationFile(ctx, pool, m.File); err != nil {
			return nil, err
		}
		return []string{m.File}, nil
	case len(columnProblems(m, catalog)) > 0: // Skip the indexes, which may depend on the missing or altered columns.
		return nil, nil
	}
	for _, want := range m.Indexes {
		old, exists := catalog.indexWithSameName(want)
		if catalog.hasValidIndex(want) || old.Valid { // A valid index is never dropped: it may be the user's.
			continue
		}
		if exists { // An interrupted build left an invalid index, which IF NOT EXISTS would not replace.
			if _, err := pool.Exec(ctx, "DROP INDEX CONCURRENTLY "+old.FullName); err != nil {
				return added, err
			}
		}
		if _, err := pool.Exec(ctx, s.createIndexSQL(want)); err != nil {
			return added, err
		}
		added = append(added, want.Name)
	}
	return added, nil
}

const (
	// While ALTER TABLE is blocked by a long transaction, every worker's queries queue up behind it. The migration
	// therefore uses a short lock timeout and pauses before retrying.
	setLockTimeoutSQL = `SET LOCAL lock_timeout = '500ms';`
	lockRetryInterval = time.Second
	maxLockTries      = 40

	codeLockNotAvailable = "55P03"
)

// runMigrationFile runs a migration file in a single transaction, retrying after lock timeouts.
func (s Schema) runMigrationFile(ctx context.Context, pool *pgxpool.Pool, file string) error {
	statements, err := fs.ReadFile(s.Files, file)
	if err != nil {
		return err
	}
	for try := 1; ; try++ {
		err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, setLockTimeoutSQL+string(statements))
			return err
		})
		if SQLState(err) != codeLockNotAvailable || try == maxLockTries || !backoff.Sleep(ctx, lockRetryInterval) {
			return err
		}
	}
}

func wrapMigrationError(ctx context.Context, err error) error {
	switch SQLState(err) {
	case codeLockNotAvailable:
		return fmt.Errorf("%w: a long-running transaction is blocking the migration: "+
			"find it in pg_stat_activity, then migrate again", err)
	case "42501": // insufficient_privilege
		return configError(err, "migrate as the table's owner, who needs CREATE on the schema")
	}
	return WithAdvice(ctx, err)
}

// tryLockSQL takes a transaction-level advisory lock, because session-level locks do not work behind a connection
// pooler. It also disables the idle timeout, since the transaction sits idle while indexes are being built.
const tryLockSQL = `SELECT pg_try_advisory_xact_lock(x'636c61696d'::bigint), -- "claim"; others lock other numbers
	set_config('idle_in_transaction_session_timeout', '0', true)`

// lockMigrations acquires the database's migration lock, waiting for any other process that is migrating.
//
// It polls instead of blocking on the lock because CREATE INDEX CONCURRENTLY waits for every older snapshot in the
// database. If the lock's holder or any of its waiters held a snapshot, the migration would deadlock.
func lockMigrations(ctx context.Context, pool *pgxpool.Pool) (unlock func(), err error) {
	pooled, err := pool.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	conn := pooled.Hijack() // The migration needs its own connection, and the pool may allow only one.
	unlock = func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CallTimeout)
		defer cancel()
		_ = conn.Close(ctx) // The server rolls back, which releases the lock.
	}
	const pollEvery = 100 * time.Millisecond
	for {
		locked, err := beginWithMigrationLock(ctx, conn)
		if locked {
			return unlock, nil
		}
		if err == nil && !backoff.Sleep(ctx, pollEvery) {
			err = fmt.Errorf("another process is still migrating: %w", ctx.Err())
		}
		if err != nil {
			unlock()
			return nil, err
		}
	}
}

// beginWithMigrationLock tries to take the migration lock in a new transaction, which it leaves open on success.
func beginWithMigrationLock(ctx context.Context, conn *pgx.Conn) (locked bool, err error) {
	tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.ReadCommitted})
	if err != nil {
		return false, err
	}
	// With the extended protocol, the statement's portal would keep its snapshot until the transaction ends.
	if err := tx.QueryRow(ctx, tryLockSQL, pgx.QueryExecModeSimpleProtocol).Scan(&locked, nil); err != nil {
		return false, err
	}
	if !locked {
		return false, tx.Rollback(ctx)
	}
	return true, nil
}
