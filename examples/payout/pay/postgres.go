package pay

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store/postgres"
)

// PostgresSchema creates the payouts table. Add it to your migrations.
const PostgresSchema = `
CREATE TABLE payouts (
	id           text PRIMARY KEY,
	owner        text NOT NULL,
	try          integer NOT NULL,
	account      text NOT NULL,
	cents        bigint NOT NULL,
	status       text NOT NULL,
	transfer_id  text NOT NULL,
	closed_by    text NOT NULL DEFAULT '',
	requested_at timestamptz NOT NULL,
	version      integer NOT NULL
);
CREATE INDEX payouts_open ON payouts (requested_at) WHERE status IN ('requested', 'pending')`

// A PostgresTable is a [Table] backed by PostgreSQL. It must be in the same database as claimonce's records.
type PostgresTable struct {
	Pool   *pgxpool.Pool
	Dedupe *dedupe.Client
}

// Get implements [Table].
func (t PostgresTable) Get(ctx context.Context, id string) (p Payout, err error) {
	err = t.Pool.QueryRow(ctx, `
		SELECT id, owner, try, account, cents, status, transfer_id, closed_by, requested_at, version
		FROM payouts WHERE id = $1`, id,
	).Scan(&p.PayoutID, &p.Owner, &p.Try, &p.Account, &p.Cents, &p.Status, &p.TransferID,
		&p.ClosedBy, &p.RequestedAt, &p.Version)
	if errors.Is(err, pgx.ErrNoRows) {
		return p, ErrNotFound
	}
	return p, err
}

// Save implements [Table].
func (t PostgresTable) Save(ctx context.Context, p Payout) error {
	return pgx.BeginFunc(ctx, t.Pool, func(tx pgx.Tx) error { return updateRow(ctx, tx, p) })
}

// SaveAndSend implements [Table].
func (t PostgresTable) SaveAndSend(ctx context.Context, p Payout, key dedupe.Key, message dedupe.OutboxMessage) error {
	saveRow := updateRow
	if p.Version == 0 {
		saveRow = insertRow
	}
	err := pgx.BeginFunc(ctx, t.Pool, func(tx pgx.Tx) error {
		if err := saveRow(ctx, tx, p); err != nil {
			return err
		}
		return postgres.SendTx(ctx, t.Dedupe, tx, key, message)
	})
	if err == nil {
		_ = outbox.Flush(ctx, t.Dedupe, key) // If this fails, the relay sends the message.
	}
	return err
}

func insertRow(ctx context.Context, tx pgx.Tx, p Payout) error {
	return execOrConflict(ctx, tx, `
		INSERT INTO payouts (id, owner, try, account, cents, status, transfer_id, requested_at, version)
		VALUES ($1, $2, $3, $4, $5, $6, $7, $8, 1) ON CONFLICT (id) DO NOTHING`,
		p.PayoutID, p.Owner, p.Try, p.Account, p.Cents, p.Status, p.TransferID, p.RequestedAt)
}

func updateRow(ctx context.Context, tx pgx.Tx, p Payout) error {
	return execOrConflict(ctx, tx, `
		UPDATE payouts SET try = $3, account = $4, status = $5, transfer_id = $6, requested_at = $7, closed_by = $8,
			version = $2 + 1
		WHERE id = $1 AND version = $2`,
		p.PayoutID, p.Version, p.Try, p.Account, p.Status, p.TransferID, p.RequestedAt, p.ClosedBy)
}

func execOrConflict(ctx context.Context, tx pgx.Tx, sql string, args ...any) error {
	result, err := tx.Exec(ctx, sql, args...)
	if err == nil && result.RowsAffected() == 0 {
		return ErrConflict
	}
	return err
}

// ListOpen implements [Table].
func (t PostgresTable) ListOpen(ctx context.Context) ([]string, error) {
	rows, err := t.Pool.Query(ctx, `
		SELECT id FROM payouts WHERE status IN ('requested', 'pending') ORDER BY requested_at`)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[string])
}
