//go:build integration

package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// This file runs the handlers of docs/postgres.md. Wrong code must do the harm that docs/mistakes.md says.

const payoutQueue = "payouts"

// A wallet is the page's database, in which Ann has 100.
type wallet struct {
	t      *testing.T
	pool   *pgxpool.Pool
	client *dedupe.Client
	paid   int // by the bank, or by the worker that gets the messages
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
	sender := outbox.SendFunc(func(ctx context.Context, _ store.OutboxBatch) error { return w.Pay(ctx, Entry{}) })
	w.client, err = dedupe.NewClient(postgres.New(pool), dedupe.Config{Transactional: true, Sender: sender})
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *wallet) Pay(context.Context, Entry) error {
	w.paid++
	return nil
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

func (w *wallet) bookThroughThePool(ctx context.Context, op *dedupe.Operation, e Entry) (id int64, err error) {
	pool := w.pool
	// Wrong: this row is committed before the record.
	err = pool.QueryRow(ctx, `INSERT INTO entries (key, amount) VALUES ($1, $2) RETURNING id`,
		op.Key().ID, e.Amount).Scan(&id)
	return id, err
}

func insertEntry(ctx context.Context, tx pgx.Tx, op *dedupe.Operation, e Entry) (id int64, err error) {
	const insert = `INSERT INTO entries (key, amount) VALUES ($1, $2) RETURNING id`
	err = tx.QueryRow(ctx, insert, op.Key().ID, e.Amount).Scan(&id)
	return id, err
}

func (w *wallet) bookAndPay(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
	bank := w
	return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
		id, err := insertEntry(ctx, tx, op, e)
		if err != nil {
			return 0, err
		}
		return id, bank.Pay(ctx, e) // Wrong: no rollback undoes this payment.
	})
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

func TestPostgresRollsBackOnlyWhatIsInTheTransaction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		handler           func(*wallet) entryHandler
		entries, payments int
	}{
		"through the pool": {func(w *wallet) entryHandler { return w.bookThroughThePool }, 2, 0},
		"in Tx":            {func(*wallet) entryHandler { return book }, 1, 0},
		"paid in Tx":       {func(w *wallet) entryHandler { return w.bookAndPay }, 1, 2},
		"sent in Tx":       {func(*wallet) entryHandler { return bookAndSend }, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWallet(t)
			w.withdrawAfterACrash(c.handler(w))
			entries := pgtest.QueryValue[int](t, w.pool, `SELECT count(*) FROM entries`)
			if entries != c.entries || w.paid != c.payments {
				t.Errorf("got %d entries and %d payments, want %d and %d", entries, w.paid, c.entries, c.payments)
			}
		})
	}
}

func testDatabase(t *testing.T) *pgxpool.Pool {
	t.Helper()
	return newWallet(t).pool
}

func TestBookSurvivesEveryCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		pool := testDatabase(t) // It has run postgres.Migrate, and its table entries is empty.
		w.UseConfiguredStore = true
		end := w.Run(bookWorker(postgres.New(pool)), consumertest.Message("w-1", Entry{Amount: 80}))

		var entries int
		err := pool.QueryRow(t.Context(), `SELECT count(*) FROM entries`).Scan(&entries)
		if err != nil || end != consumertest.Completed || entries != 1 {
			t.Errorf("%s with %d entries: %v", end, entries, err)
		}
	})
}

type balanceReader = func(ctx context.Context, tx pgx.Tx, e Entry) (balance int, err error)

func readBalance(ctx context.Context, tx pgx.Tx, e Entry) (balance int, err error) {
	// Wrong: another withdrawal can read the same balance.
	err = tx.QueryRow(ctx, `SELECT balance FROM accounts WHERE id = $1`, e.Account).Scan(&balance)
	return balance, err
}

func lockBalance(ctx context.Context, tx pgx.Tx, e Entry) (balance int, err error) {
	err = tx.QueryRow(ctx, `SELECT balance FROM accounts WHERE id = $1 FOR UPDATE`, e.Account).Scan(&balance)
	return balance, err
}

// withdrawTwice makes two withdrawals at the same time, and returns the balance that is left.
func (w *wallet) withdrawTwice(read balanceReader) int {
	handler := func(ctx context.Context, op *dedupe.Operation, e Entry) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) {
			balance, err := read(ctx, tx, e)
			if err != nil {
				return 0, err
			}
			if balance < e.Amount {
				return 0, dedupe.Permanent(errors.New("the balance is too low"))
			}
			_, err = tx.Exec(ctx, `UPDATE accounts SET balance = balance - $2 WHERE id = $1`, e.Account, e.Amount)
			return 0, err
		})
	}
	var both sync.WaitGroup
	for _, id := range []string{"w-1", "w-2"} {
		both.Go(func() { _ = w.withdraw(id, handler) }) // The balance shows which have succeeded.
	}
	both.Wait()
	return pgtest.QueryValue[int](w.t, w.pool, `SELECT balance FROM accounts`)
}

func TestPostgresOverdrawsAnAccountThatIsNotLocked(t *testing.T) {
	t.Parallel()
	var haveRead, haveStarted sync.WaitGroup
	haveRead.Add(2)
	left := newWallet(t).withdrawTwice(func(ctx context.Context, tx pgx.Tx, e Entry) (int, error) {
		balance, err := readBalance(ctx, tx, e)
		haveRead.Done()
		haveRead.Wait()
		return balance, err
	})
	if left != -60 {
		t.Errorf("without a lock: got the balance %d, want -60", left)
	}

	haveStarted.Add(2)
	left = newWallet(t).withdrawTwice(func(ctx context.Context, tx pgx.Tx, e Entry) (int, error) {
		haveStarted.Done()
		haveStarted.Wait()
		return lockBalance(ctx, tx, e)
	})
	if left != 20 {
		t.Errorf("with a lock: got the balance %d, want 20", left)
	}
}
