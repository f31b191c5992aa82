//go:build integration

package postgres_test

import (
	"context"
	"errors"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

func TestMigrationsAgreeWithTheCheck(t *testing.T) {
	t.Parallel()
	pooltest.Migrations{
		Table: "claimonce_records", Files: postgres.Migrations(), Migrate: postgres.Migrate,
		Check: func(ctx context.Context, pool *pgxpool.Pool) error { return postgres.New(pool).Check(ctx) },
	}.Run(t)
}

func TestStoreClosesOnlyItsOwnPool(t *testing.T) {
	t.Parallel()
	url := pgtest.URL(t)
	own, shared := postgres.Database(url), bankOn(t, pooltest.Connect(t, url)).store
	wantErr(t, own.Check(t.Context()), nil)
	own.Close()
	shared.Close()
	wantErr(t, shared.Check(t.Context()), nil)
	if own.Check(t.Context()) == nil {
		t.Error("got an open pool after Close")
	}
}

func TestCheckSaysWhatToFix(t *testing.T) {
	t.Parallel()
	for mistake, advice := range map[string]string{
		`DROP TABLE claimonce_records`:               "claimonce table create",
		`ALTER TABLE claimonce_records SET UNLOGGED`: "SET LOGGED",
		`SET synchronous_commit = off`:               "set synchronous_commit",
		`SET default_transaction_read_only = on`:     "connect to the primary",
		`SET ROLE pg_read_all_data`:                  "grant SELECT, INSERT and UPDATE",
	} {
		mistaken := pooltest.Connect(t, newBank(t).pool.Config().ConnString(), func(cfg *pgxpool.Config) {
			cfg.AfterConnect = func(ctx context.Context, conn *pgx.Conn) error { return errOf(conn.Exec(ctx, mistake)) }
		})
		err := postgres.New(mistaken).Check(t.Context())
		if !errors.Is(err, store.ErrSetup) || !strings.Contains(err.Error(), advice) {
			t.Errorf("%s: got %v, want ErrSetup with %q", mistake, err, advice)
		}
	}
}

// The stored names come from Go's field names. If this test fails after a rename, keep the old name in snakeCase.
func TestStoredFormIsReadableAndStable(t *testing.T) {
	t.Parallel()
	stored, err := os.ReadFile("../../proof/compat/v0.1/postgres.json")
	wantErr(t, err, nil)
	b := newBank(t)
	b.put(t, store.Record{Key: key, State: store.StateRetryable})
	pgtest.Exec(t, b.pool, `UPDATE claimonce_records SET record = $1`, stored)
	rec, err := b.store.Load(t.Context(), key)
	wantErr(t, err, nil)
	_, err = b.store.Swap(t.Context(), key, store.AtRevision(rec.Revision), rec)
	wantErr(t, err, nil)

	got := pgtest.Value[string](t, b.pool, `SELECT concat_ws(' ', left(encode(id, 'hex'), 16), tenant, operation, key,
		state, record #>> '{result,body}', record = $1) FROM claimonce_records`, stored)
	if want := key.Hash() + ` acme book entry-1 completed {"id":7} t`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for field, value := range reflect.ValueOf(rec).Fields() {
		if value.IsZero() {
			t.Errorf("no pinned record sets %s: add one for the next version", field.Name)
		}
	}
	if _, ok := b.store.ClockSkew(); !ok {
		t.Error("got no clock skew after two calls")
	}
}

func TestDamagedRecordNeverLooksAbsent(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	for _, damage := range []string{
		`'null'`, `'[]'`, `record - 'state'`, `record - 'revision'`, `record || '{"state":"secret"}'`,
		`record || '{"attempt":"secret"}'`, `record || '{"marks":[1]}'`, `record || '{"expires_at":{}}'`,
		`record || '{"marks":[{"state":"secret"}]}'`, `record || '{"labels":["secret"]}'`,
		`record || '{"reason":"base64:secret!"}'`, `record || '{"result":{"headers":{"secret":1}}}'`,
	} {
		b.put(t, store.Record{Key: key, State: store.StateCompleted})
		pgtest.Exec(t, b.pool, `UPDATE claimonce_records SET record = `+damage)
		_, err := b.store.Load(t.Context(), key)
		if !errors.Is(err, store.ErrDamaged) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: got %v, want ErrDamaged without the value", damage, err)
		}
		pgtest.Exec(t, b.pool, `DELETE FROM claimonce_records`)
	}
}
