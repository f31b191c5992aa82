//go:build integration

package postgres_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
	"github.com/claimonce/claimonce/store/postgres/pgaudit"
)

// onEachConnection runs a statement on the pool's open connections. New connections are not affected.
func (b fixture) onEachConnection(t *testing.T, statement string) {
	t.Helper()
	for _, conn := range b.pool.AcquireAllIdle(t.Context()) {
		_, err := conn.Exec(t.Context(), statement)
		conn.Release()
		wantErr(t, err, nil)
	}
}

func TestReadOnlyConnectionsAreDropped(t *testing.T) {
	t.Parallel()
	const demote = `SET default_transaction_read_only = on`
	onBothDrivers(t, func(t *testing.T, book booker) {
		b := newFixture(t)
		b.onEachConnection(t, demote)
		_, err := b.do(t, nthKey(1), book(b, succeed))
		wantErr(t, err, nil)

		var failure error
		_, _ = b.do(t, nthKey(2), func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			b.onEachConnection(t, demote)
			_, failure = book(b, succeed)(ctx, op)
			return book(b, succeed)(ctx, op)
		})
		if failure == nil {
			t.Error("the first transaction succeeded, want it to fail on a read-only connection")
		}
		b.wantEntries(t, 2)
	})
}

func TestStoreUsesSameTableWhenSearchPathChanges(t *testing.T) {
	t.Parallel()
	b, customer, sent := newFixture(t), newFixture(t), 0
	elsewhere := "SET search_path = " + pgtest.QueryValue[string](t, customer.pool, `SHOW search_path`)
	client, err := dedupe.NewClient(b.store, dedupe.Config{
		Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error { sent++; return nil }),
	})
	wantErr(t, err, nil)
	wantErr(t, pgx.BeginFunc(t.Context(), customer.pool, func(tx pgx.Tx) error {
		return postgres.SendTx(t.Context(), client, tx, nthKey(1), store.OutboxMessage{To: "entries", Key: "e-1"})
	}), nil)
	if err := outbox.Flush(t.Context(), client, nthKey(1)); err != nil || sent != 1 {
		t.Errorf("got %d messages and error %v, want 1 message", sent, err)
	}

	for range 2 { // SET without LOCAL persists on the pooled connection, so it also affects the duplicate call.
		_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
				_, err := tx.Exec(ctx, elsewhere+`; INSERT INTO entries (key) VALUES ('')`)
				return 1, err
			})
		})
		wantErr(t, err, nil)
	}
	customer.wantEntries(t, 1)
	if got := pgtest.QueryValue[int](t, customer.pool, `SELECT count(*) FROM claimonce_records`); got != 0 {
		t.Errorf("got %d records in the customer's schema, want 0", got)
	}
}

func TestSendTxRejectsTransactionOnDifferentDatabase(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	schema := pgtest.QueryValue[string](t, b.pool, `SHOW search_path`)
	other := pooltest.Connect(t, b.pool.Config().ConnString(), func(c *pgxpool.Config) {
		c.ConnConfig.Database = "template1"
	})
	client, err := dedupe.NewClient(b.store, dedupe.Config{
		Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return nil }),
	})
	wantErr(t, err, nil)
	wantErr(t, pgx.BeginFunc(t.Context(), other, func(tx pgx.Tx) error {
		pgtest.MustExec(t, tx, "CREATE SCHEMA "+schema)
		applyMigrations(t, tx)
		if postgres.SendTx(t.Context(), client, tx, key, store.OutboxMessage{To: "entries", Key: "e-1"}) == nil {
			t.Error("SendTx accepted a transaction on a different database, where no relay would find the message")
		}
		return io.EOF
	}), io.EOF)
}

func TestRefusedConnectionUsesAnAttemptUnlessHandlerIsTransactional(t *testing.T) {
	t.Parallel()
	for transactional, wantAttempts := range map[bool]int{true: 0, false: 1} {
		var full atomic.Bool
		b := newFixture(t, func(cfg *pgxpool.Config) {
			cfg.BeforeConnect = func(context.Context, *pgx.ConnConfig) error {
				if full.Load() {
					return &pgconn.PgError{Severity: "FATAL", Code: "53300", Message: "too many connections"}
				}
				return nil
			}
		})
		client := dedupetest.NewClient(t, b.store, dedupe.AtLeastOnce(), dedupe.Config{Transactional: transactional})
		_, doErr := dedupe.Do(t.Context(), client, key, []byte(`{}`), dedupe.AtLeastOnce(),
			func(ctx context.Context, op *dedupe.Operation) (int64, error) {
				full.Store(true)
				defer full.Store(false)
				b.pool.Reset() // The transaction now needs a new connection.
				return bookWithPgx(b, succeed)(ctx, op)
			})
		rec, err := b.store.Load(t.Context(), key)
		wantErr(t, err, nil)
		if rec.State != store.StateRetryable || rec.Retry.Attempt != wantAttempts {
			t.Errorf("Transactional %t: got %v after %d attempts (%v), want retryable after %d",
				transactional, rec.State, rec.Retry.Attempt, doErr, wantAttempts)
		}
	}
}

func TestWaitingForConnectionTimesOut(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct {
		recovery      dedupe.Recovery
		transactional bool
		want          store.State
		unavailable   bool
	}{
		"no other effect":       {dedupe.AtLeastOnce(), true, store.StateRetryable, true},
		"after a provider call": {dedupe.AtMostOnce(), false, store.StateUnknown, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newFixture(t, twoConnections)
			client := dedupetest.NewClient(t, b.store, c.recovery, dedupe.Config{Transactional: c.transactional})
			wait := func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
				if !c.transactional {
					_, _ = new(payer).payInStep(ctx, op)
				}
				_, err := bookWithPgx(b, succeed)(ctx, op)
				return store.Result{}, err
			}
			req, _ := dedupetest.EngineOf(client).NewClaimRequest(key, []byte(`{}`))
			a, err := dedupetest.EngineOf(client).Claim(t.Context(), req)
			wantErr(t, err, nil)
			var r engine.RunResult
			_, _ = b.do(t, nthKey(1), bookWithPgx(b, func() error { // This holds the only free connection.
				r = dedupetest.RunHandler(t.Context(), a.Operation, wait)
				return nil
			}))
			if r.State != c.want || r.Unavailable != c.unavailable {
				t.Errorf("got %v and unavailable %t, want %v and %t", r.State, r.Unavailable, c.want, c.unavailable)
			}
		})
	}
	t.Run("database/sql", func(t *testing.T) {
		t.Parallel()
		b := newFixture(t)
		db := stdlib.OpenDBFromPool(b.pool)
		db.SetMaxOpenConns(1)
		held, err := db.Conn(t.Context())
		wantErr(t, err, nil)
		defer func() { wantErr(t, errors.Join(held.Close(), db.Close()), nil) }()
		if _, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			return postgres.SQLTx(ctx, op, db, func(*sql.Tx) (int64, error) { return 1, nil })
		}); err == nil {
			t.Error("got no error")
		}
	})
}

func TestReadsDiscardConnectionsThatBecameReadOnly(t *testing.T) {
	t.Parallel()
	b, ctx := newFixture(t), t.Context()
	_, err := pgaudit.Migrate(ctx, b.pool)
	wantErr(t, err, nil)
	trail := pgaudit.New(b.pool)
	list := func(q store.Query) func() error {
		return func() error { return errOf(b.store.List(ctx, q)) }
	}
	for name, read := range map[string]func() error{
		"List for the relay":      list(store.Query{AwaitingRelay: true}),
		"List for the reconciler": list(store.Query{Attention: true}),
		"List without a filter":   list(store.Query{}),
		"List with full records":  list(store.Query{Full: true}),
		"Load":                    func() error { return errOf(b.store.Load(ctx, key)) },
		"Size":                    func() error { return errOf(b.store.Size(ctx)) },
		"Check":                   func() error { return b.store.Check(ctx) },
		"audit HistoryByHash":     func() error { return errOf(trail.HistoryByHash(ctx, "", "book", key.Hash())) },
		"audit Check":             func() error { return trail.Check(ctx) },
	} {
		wantErr(t, read(), nil)
		b.onEachConnection(t, `SET default_transaction_read_only = on`)
		wantErr(t, read(), nil)
		if pgtest.QueryValue[string](t, b.pool, `SHOW transaction_read_only`) == "on" {
			t.Errorf("%s: the pool kept a read-only connection", name)
			b.pool.Reset()
		}
	}
}

func errOf[T any](_ T, err error) error { return err }

func TestLoadWorksOnReadOnlyServer(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	b.put(t, store.Record{Key: key, State: store.StateCompleted})
	reader := postgres.New(pooltest.Connect(t, b.pool.Config().ConnString()+"&default_transaction_read_only=on"))
	if rec, err := reader.Load(t.Context(), key); err != nil || rec.State != store.StateCompleted {
		t.Errorf("got state %v and error %v, want the completed record", rec.State, err)
	}
}

func TestRelayFollowsASwitchoverToTheStandby(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	pair, sent := pooltest.NewReplicaPair(t), 0
	cfg := dedupe.Config{Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error { sent++; return nil })}
	b := newProcess(t, fixtureOn(t, pooltest.Connect(t, pair.MultiHostURL)).pool, dedupe.AtLeastOnce(), cfg)
	eager := dedupetest.WithRelayInterval(b.client, 1)
	relay, err := outbox.NewRelay(eager, key.Operation)
	wantErr(t, err, nil)
	wantErr(t, relay.RunOnce(t.Context()), nil)

	pair.Demote()
	if relay.RunOnce(t.Context()) == nil {
		t.Error("RunOnce succeeded even though both servers are read-only")
	}
	pair.Promote()
	producer := newProcess(t, pooltest.Connect(t, pair.MultiHostURL), dedupe.AtLeastOnce(), cfg)
	wantErr(t, pgx.BeginFunc(t.Context(), producer.pool, func(tx pgx.Tx) error {
		return postgres.SendTx(t.Context(), producer.client, tx, key, store.OutboxMessage{To: "entries", Key: "e-1"})
	}), nil)
	if err := relay.RunOnce(t.Context()); err != nil || sent != 1 {
		t.Errorf("got %d messages and error %v, want 1 message", sent, err)
	}
}
