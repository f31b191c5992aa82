//go:build integration

package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// This file tests the handlers in docs/postgres.md.

const payoutQueue = "payouts"

type Entry struct {
	Account string
	Amount  int
}

func book(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
	return postgres.Tx(ctx, op, func(tx pgx.Tx) (id int64, err error) {
		err = tx.QueryRow(ctx, `INSERT INTO entries (key, amount) VALUES ($1, $2) RETURNING id`,
			op.Key().ID, e.Amount).Scan(&id)
		return id, err
	})
}

func _(ctx context.Context) {
	store := postgres.Database(os.Getenv("CLAIMONCE_POSTGRES")) // or postgres.New(pool), to share your pgx pool
	go store.RunSweeper(ctx, slog.Default())
}

func openStore(ctx context.Context, password func(context.Context) (string, error)) (*postgres.Store, error) {
	cfg, err := pgxpool.ParseConfig(os.Getenv("CLAIMONCE_POSTGRES"))
	if err != nil {
		return nil, err
	}
	cfg.BeforeConnect = func(ctx context.Context, conn *pgx.ConnConfig) (err error) {
		conn.Password, err = password(ctx) // for example, from your secrets manager
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return postgres.New(pool), nil
}

func TestStoreFetchesThePasswordAgainForANewConnection(t *testing.T) {
	t.Setenv("CLAIMONCE_POSTGRES", "postgres://app@127.0.0.1/shop")
	var latest error // The fetch fails, so the pool never dials.
	records, err := openStore(t.Context(), func(context.Context) (string, error) { return "", latest })
	basetest.Must(t, err)
	for _, latest = range []error{errors.New("first fetch"), errors.New("second fetch")} {
		if _, err := records.Load(t.Context(), store.Key{Operation: "book", ID: "w-1"}); !errors.Is(err, latest) {
			t.Errorf("got %v, want %v", err, latest)
		}
	}
}

func bookWorker(store store.Store) consumer.Config {
	cfg := consumer.Config{
		Operation: "book",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     store,
		Handler:   consumer.JSON(book),
		Recovery:  dedupe.AtLeastOnce(),
		Dedupe:    dedupe.Config{Transactional: true},
	}
	return cfg
}

// A wallet is the guide's example database, in which the account "ann" starts with a balance of 100.
type wallet struct {
	t      *testing.T
	pool   *pgxpool.Pool
	client *dedupe.Client
	sent   int // number of outbox messages sent
}

type entryHandler = func(context.Context, *dedupe.Operation, Entry) (int64, error)

func newWallet(t *testing.T) *wallet {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), pgtest.NewSchemaURL(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(pool.Close)
	if _, err := postgres.Migrate(t.Context(), pool); err != nil {
		t.Fatal(err)
	}
	pgtest.MustExec(t, pool, `CREATE TABLE entries (id bigserial, key text, amount int);
		CREATE TABLE accounts AS SELECT 'ann' AS id, 100 AS balance`)
	w := &wallet{t: t, pool: pool}
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		w.sent += len(batch.Messages)
		return nil
	})
	w.client, err = dedupe.NewClient(postgres.New(pool), dedupe.Config{Transactional: true, Sender: sender})
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *wallet) withdraw(id string, h entryHandler) error {
	key := dedupe.Key{Operation: "book", ID: id}
	_, err := dedupe.Do(w.t.Context(), w.client, key, []byte(`{}`), dedupe.AtLeastOnce(),
		func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			return h(ctx, op, Entry{Account: "ann", Amount: 80})
		})
	return err
}

// withdrawAfterACrash runs the handler in an attempt that never commits, and then in one that does.
func (w *wallet) withdrawAfterACrash(h entryHandler) {
	w.t.Helper()
	crash := errors.New("the worker dies")
	err := w.withdraw("w-1", func(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
		if _, err := h(ctx, op, e); err != nil {
			return 0, err
		}
		return 0, crash
	})
	if !errors.Is(err, crash) {
		w.t.Fatalf("the first attempt: got %v, want %v", err, crash)
	}
	if err := w.withdraw("w-1", h); err != nil {
		w.t.Fatal(err)
	}
}

func insertEntry(ctx context.Context, tx pgx.Tx, op *dedupe.Operation, e Entry) (id int64, err error) {
	const insert = `INSERT INTO entries (key, amount) VALUES ($1, $2) RETURNING id`
	err = tx.QueryRow(ctx, insert, op.Key().ID, e.Amount).Scan(&id)
	return id, err
}

func bookAndSend(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
	return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
		id, err := insertEntry(ctx, tx, op, e)
		if err != nil {
			return 0, err
		}
		body := fmt.Appendf(nil, `{"cents":%d}`, e.Amount)
		return id, outbox.Send(ctx, op, dedupe.OutboxMessage{To: payoutQueue, Key: op.Key().ID, Body: body})
	})
}

func TestOnlyCommittedAttemptWritesEntryAndSendsMessage(t *testing.T) {
	t.Parallel()
	w := newWallet(t)
	w.withdrawAfterACrash(bookAndSend)
	if entries := pgtest.QueryValue[int](t, w.pool, `SELECT count(*) FROM entries`); entries != 1 || w.sent != 1 {
		t.Errorf("got %d entries and %d messages, want one of each", entries, w.sent)
	}
}

func testDatabase(t *testing.T) *pgxpool.Pool {
	t.Helper()
	return newWallet(t).pool
}

func TestBookSurvivesEveryCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		pool := testDatabase(t) // Your own helper, which calls postgres.Migrate and empties the entries table.
		w.UseConfiguredStore = true
		end := w.Run(bookWorker(postgres.New(pool)), consumertest.Message("w-1", Entry{Amount: 80}))

		var entries int
		err := pool.QueryRow(t.Context(), `SELECT count(*) FROM entries`).Scan(&entries)
		if err != nil || end != consumertest.Completed || entries != 1 {
			t.Errorf("%s with %d entries: %v", end, entries, err)
		}
	})
}

func bookIfCovered(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
	return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
		var balance int
		err := tx.QueryRow(ctx, `SELECT balance FROM accounts WHERE id = $1 FOR UPDATE`, e.Account).Scan(&balance)
		if err != nil {
			return 0, err
		}
		if balance < e.Amount {
			return 0, dedupe.Permanent(errors.New("the balance is too low"))
		}
		_, err = tx.Exec(ctx, `UPDATE accounts SET balance = balance - $2 WHERE id = $1`, e.Account, e.Amount)
		if err != nil {
			return 0, err
		}
		return insertEntry(ctx, tx, op, e)
	})
}

func TestWithdrawalTakesEffectOnceDespiteAnyCrash(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	pool := testDatabase(t)
	for _, c := range []struct {
		handler entryHandler
		want    ledgerEffects
	}{
		{bookIfCovered, ledgerEffects{entries: 1, balance: 20}},
		{bookAndSend, ledgerEffects{entries: 1, balance: 100, messages: 1}},
	} {
		consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
			pgtest.MustExec(t, pool, `DELETE FROM entries; UPDATE accounts SET balance = 100`)
			cfg := bookWorker(postgres.New(pool))
			cfg.Handler = consumer.JSON(c.handler)
			w.UseConfiguredStore = true
			status := w.Run(cfg, consumertest.Message("w-1", Entry{Account: "ann", Amount: 80}))
			got := ledgerEffects{
				entries:  pgtest.QueryValue[int](t, pool, `SELECT count(*) FROM entries`),
				balance:  pgtest.QueryValue[int](t, pool, `SELECT balance FROM accounts`),
				messages: len(w.Outcomes[0].Sent),
			}
			if status != consumertest.Completed || got != c.want {
				t.Errorf("got %s with %+v, want completed with %+v", status, got, c.want)
			}
		})
	}
}

func TestLockedBalanceCoversOnlyOneOfTwoWithdrawals(t *testing.T) {
	t.Parallel()
	w := newWallet(t)
	var haveStarted, both sync.WaitGroup
	haveStarted.Add(2)
	handler := func(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
		haveStarted.Done()
		haveStarted.Wait()
		return bookIfCovered(ctx, op, e)
	}
	for _, id := range []string{"w-1", "w-2"} {
		both.Go(func() { _ = w.withdraw(id, handler) }) // The final balance shows how many succeeded.
	}
	both.Wait()
	if left := pgtest.QueryValue[int](t, w.pool, `SELECT balance FROM accounts`); left != 20 {
		t.Errorf("got balance %d, want 20", left)
	}
}
