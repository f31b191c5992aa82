//go:build integration

package producertest_test

import (
	"cmp"
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/tests/internal/killpoint"
)

const insertPayout = `INSERT INTO payouts DEFAULT VALUES`

func onPostgres(t *testing.T, address string) database {
	ctx, pool := t.Context(), pgtest.OpenPool(t, pgxpool.New, address)
	if _, err := postgres.Migrate(ctx, pool); err != nil {
		t.Fatal(err)
	}
	pgtest.MustExec(t, pool, `CREATE TABLE IF NOT EXISTS payouts ()`)
	return database{
		store: postgres.New(pool),
		produce: func(client *dedupe.Client, key dedupe.Key, o dedupe.OutboxMessage, commit bool) error {
			err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, insertPayout)
				return cmp.Or(err, postgres.SendTx(ctx, client, tx, key, o), beforeCommit(commit))
			})
			if err != nil {
				return err
			}
			return outbox.Flush(ctx, client, key)
		},
		rows: func() int { return pgtest.QueryValue[int](t, pool, `SELECT count(*) FROM payouts`) },
	}
}

func beforeCommit(commit bool) error {
	if killIfAt(killpoint.BeforeCompletion); !commit {
		return store.ErrRejected
	}
	return nil
}

func TestProducerSendsOnceOnPostgres(t *testing.T) {
	t.Parallel()
	producesOnce(t, onPostgres(t, pgtest.NewSchemaURL(t)))
}

func TestProducerSendsOnceBehindPgBouncer(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	producesOnce(t, onPostgres(t, pgtest.PgBouncerURL(t)))
}

// The message keeps its key and its age, so that the receiver can reject it as too old.
func TestUnsentMessageOutlivesTheWindow(t *testing.T) {
	t.Parallel()
	address, b := pgtest.NewSchemaURL(t), &broker{}
	db, records := onPostgres(t, address), postgres.New(pgtest.OpenPool(t, pgxpool.New, address))
	down := func(context.Context, store.OutboxBatch) error { return io.EOF }
	wantErr(t, db.produce(database{store: lastYear{records}}.client(t, down), key, payout, true), io.EOF)
	_, err := records.Sweep(t.Context())
	wantErr(t, cmp.Or(err, newRelay(t, db.client(t, b.send), 0).RunOnce(t.Context())), nil)
	db.want(t, b, 1, 1)
	if got := b.got[0]; got.Key == "" || time.Since(got.CreatedAt) < year/2 {
		t.Errorf("got key %q and creation time %v, want a non-empty key and a time a year ago", got.Key, got.CreatedAt)
	}
}

const year = 365 * 24 * time.Hour

// lastYear is a store that reports enough clock skew to set its client's clock back by a year.
type lastYear struct{ *postgres.Store }

func (l lastYear) Describe() store.Capabilities {
	caps := l.Store.Describe()
	caps.ClockSkew = l.ClockSkew
	return caps
}

func (lastYear) ClockSkew() (time.Duration, bool) { return year, true }

func TestProducerSendsOnceWithDatabaseSQL(t *testing.T) {
	t.Parallel()
	ctx, address := t.Context(), pgtest.NewSchemaURL(t)
	db, std := onPostgres(t, address), stdlib.OpenDBFromPool(pgtest.OpenPool(t, pgxpool.New, address))
	db.produce = func(client *dedupe.Client, key dedupe.Key, o dedupe.OutboxMessage, commit bool) error {
		tx, err := std.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		_, err = tx.ExecContext(ctx, insertPayout)
		if err = cmp.Or(err, postgres.SendSQLTx(ctx, client, tx, key, o), beforeCommit(commit)); err != nil {
			return errors.Join(err, tx.Rollback())
		}
		return cmp.Or(tx.Commit(), outbox.Flush(ctx, client, key))
	}
	producesOnce(t, db)
}

func TestHandlerCommitsRowResponseAndMessageAtomically(t *testing.T) {
	t.Parallel()
	address, b := pgtest.NewSchemaURL(t), &broker{}
	db := onPostgres(t, address)
	client := db.client(t, b.send)
	req, err := dedupetest.EngineOf(client).NewHTTPClaimRequest(key, "POST", "/payouts", payout.Body)
	wantErr(t, err, nil)
	claimed, err := dedupetest.EngineOf(client).Claim(t.Context(), req)
	wantErr(t, err, nil)
	dedupetest.RunHandler(t.Context(), claimed.Operation,
		func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			return postgres.Tx(ctx, op, func(tx pgx.Tx) (dedupe.Result, error) {
				_, err := tx.Exec(ctx, insertPayout)
				return dedupe.Result{Status: 202}, cmp.Or(err, outbox.Send(ctx, op, payout))
			})
		})
	const oneCommit = `SELECT p.xmin = r.xmin AND record #> '{result,status}' = '202'
		FROM payouts p, claimonce_records r`
	if !pgtest.QueryValue[bool](t, pgtest.OpenPool(t, pgxpool.New, address), oneCommit) {
		t.Error("the row and the response come from different transactions")
	}
	db.want(t, b, 1, 0) // The message is still unsent, as it would be after a crash.
	wantErr(t, newRelay(t, client, 1).RunOnce(t.Context()), nil)
	db.want(t, b, 1, 1)
}

func TestOutboxSurvivesKilledProducerOnPostgres(t *testing.T) {
	t.Parallel()
	survivesKills(t, func() string { return pgtest.NewSchemaURL(t) }, onPostgres, killpoint.BeforeCompletion)
}

func TestRejectedMessageKeyLeavesTheTransactionUsable(t *testing.T) {
	t.Parallel()
	ctx, address, b := t.Context(), pgtest.NewSchemaURL(t), &broker{}
	db := onPostgres(t, address)
	client := db.client(t, b.send)
	err := pgx.BeginFunc(ctx, pgtest.OpenPool(t, pgxpool.New, address), func(tx pgx.Tx) error {
		wantErr(t, postgres.SendTx(ctx, client, tx, key, payout, dedupe.OutboxMessage{To: "mails"}),
			dedupe.ErrMissingKey)
		_, err := tx.Exec(ctx, insertPayout)
		return cmp.Or(err, postgres.SendTx(ctx, client, tx, key, payout))
	})
	wantErr(t, cmp.Or(err, outbox.Flush(ctx, client, key)), nil)
	db.want(t, b, 1, 1)
}
