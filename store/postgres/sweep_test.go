//go:build integration

package postgres_test

import (
	"context"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
)

func TestSweepDeletesOnlyExpiredRecords(t *testing.T) {
	t.Parallel()
	b, now := newBank(t), time.Now()
	old := now.AddDate(0, 0, -30)
	for id, rec := range map[string]store.Record{
		"expired":      {State: store.StateCompleted, ExpiresAt: old},
		"just expired": {State: store.StateCompleted, ExpiresAt: now},
		"later":        {State: store.StateCompleted, ExpiresAt: now.AddDate(0, 0, 1)},
		"newer":        {State: store.StateCompleted, ExpiresAt: old, Schema: store.SchemaVersion + 1},
		"unknown":      {State: store.StateUnknown},
	} {
		rec.Key = store.Key{Operation: "book", ID: id}
		b.put(t, rec)
	}
	pgtest.Exec(t, b.pool, `UPDATE claimonce_records SET sweep_after = $1`, old)
	// The rows that must stay fill more than one batch, so a sweeper that did not postpone them would never end.
	pgtest.Exec(t, b.pool, `INSERT INTO claimonce_records
		(id, record, needs_attention, awaits_relay, expires_at, sweep_after)
		SELECT sha256(id || int4send(n)), record, false, false, expires_at, sweep_after
		FROM claimonce_records, generate_series(2, 1100) n WHERE key IN ('expired', 'unknown')`)

	if deleted, err := b.store.Sweep(t.Context()); deleted != 1100 || err != nil {
		t.Errorf("got %d deleted and error %v, want 1100", deleted, err)
	}
	got := pgtest.Value[string](t, b.pool, `SELECT string_agg(DISTINCT key, ', ' ORDER BY key) FROM claimonce_records`)
	if want := "just expired, later, newer, unknown"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSweeperFindsARecordByItsClaim(t *testing.T) {
	t.Parallel()
	b, old := newBank(t), time.Now().AddDate(0, 0, -30)
	b.put(t, store.Record{Key: key, State: store.StateInProgress, ClaimedAt: old, Window: time.Hour})
	pgtest.Exec(t, b.pool, `UPDATE claimonce_records SET expires_at = $1`, old.Add(time.Hour))
	go b.store.RunSweeper(t.Context(), nil)
	for pgtest.Value[bool](t, b.pool, `SELECT EXISTS (TABLE claimonce_records)`) {
		runtime.Gosched()
	}
}

func TestCompletionsTouchNoIndexAndDuplicatesWriteNothing(t *testing.T) {
	t.Parallel()
	b := newBank(t, func(cfg *pgxpool.Config) { cfg.MaxConns = 1 })
	const operations = 200
	for i := range 2 * operations {
		_, err := b.do(t, numbered(i/2), func(context.Context, *dedupe.Operation) (int64, error) { return 1, nil })
		wantErr(t, err, nil)
	}
	pgtest.Exec(t, b.pool, `SELECT pg_stat_force_next_flush()`)
	got := pgtest.Value[[]int](t, b.pool, `SELECT ARRAY[n_tup_ins, n_tup_upd, n_tup_hot_upd]
		FROM pg_stat_user_tables WHERE relid = 'claimonce_records'::regclass`)
	if want := []int{operations, operations, operations}; !slices.Equal(got, want) {
		t.Errorf("got %v inserts, updates and heap-only updates, want %v", got, want)
	}
}

// This guards the figures of docs/postgres.md against a larger record or a lower fillfactor. It measures the row,
// because the table's size depends on when vacuum runs. Indexes and partly filled pages add about 300 bytes.
func TestRefundWithLabelsTakesLessThan1500BytesOfAPage(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	ledger := ledgertest.NewLedger(t, b.store, dedupe.SameKey(24*time.Hour), dedupe.Config{})
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
			return "re_3MmlLrLkdIwHu7ix0snN0B15", nil
		})
	}
	key := store.Key{Operation: "refund", ID: "9e3779b1-6b0d-4c7e-9a51-2f3d8c7b1e90"}
	labels := dedupe.Labels(map[string]string{"order": "ord_00001234", "amount": "1234 EUR"})
	_, err := ledgertest.Do(t.Context(), ledger, key, []byte(`{}`), refund, labels)
	wantErr(t, err, nil)
	got := pgtest.Value[int](t, b.pool, `SELECT pg_column_size(r) * 100 / option_value::int
		FROM claimonce_records r, pg_class c, pg_options_to_table(c.reloptions)
		WHERE c.oid = r.tableoid AND option_name = 'fillfactor'`)
	if got >= 1500 {
		t.Errorf("got %d bytes with the row's share of free space, want less than 1500", got)
	}
}
