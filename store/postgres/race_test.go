//go:build integration

package postgres_test

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// rival runs a statement in a transaction, and commits once somebody waits for its locks.
func (b bank) rival(t *testing.T, statement string) {
	t.Helper()
	tx, err := b.pool.Begin(t.Context())
	wantErr(t, err, nil)
	_, err = tx.Exec(t.Context(), statement)
	go func() {
		_, _ = tx.Exec(t.Context(), `DO $$ BEGIN `+untilSomebodyWaits+`; END $$`)
		_ = tx.Commit(t.Context())
	}()
	wantErr(t, err, nil)
}

func TestClaimOfAnExpiredKeyRacesAtEveryIsolationLevel(t *testing.T) {
	t.Parallel()
	const reclaim = `UPDATE claimonce_records
		SET expires_at = NULL, record = record - 'expires_at' || '{"revision":"2"}'`
	for _, level := range []string{"read committed", "repeatable read", "serializable"} {
		for rival, want := range map[string]error{`DELETE FROM claimonce_records`: nil, reclaim: store.ErrConflict} {
			b := newBank(t, func(cfg *pgxpool.Config) {
				cfg.ConnConfig.RuntimeParams["default_transaction_isolation"] = level
			})
			b.put(t, store.Record{Key: key, State: store.StateCompleted, ExpiresAt: time.Now().AddDate(0, 0, -1)})
			b.rival(t, rival)
			if deleted, err := b.store.Sweep(t.Context()); deleted != 0 || err != nil {
				t.Errorf("%s: got %d deleted and error %v, want the locked row skipped", level, deleted, err)
			}
			claim := store.Record{Schema: store.SchemaVersion, Key: key, State: store.StateInProgress, Revision: "3"}
			_, err := b.store.Swap(t.Context(), key, store.AbsentAt(time.Now()), claim)
			wantErr(t, err, want)
		}
	}
}

func TestSerializableHandlerIsRetriedAfterARenewal(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
			_, err := tx.Exec(ctx, `SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; INSERT INTO entries VALUES (0, '')`)
			_, renewErr := b.pool.Exec(ctx, `UPDATE claimonce_records SET record = record || '{"revision":"2"}'`)
			return 0, cmp.Or(err, renewErr)
		})
	})
	wantErr(t, err, store.ErrAborted)
	b.wantEntries(t, 0)
}
