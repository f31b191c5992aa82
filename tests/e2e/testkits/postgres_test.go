//go:build integration

package testkits_test

import (
	"cmp"
	"context"
	"database/sql"
	"path"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/localstack/localtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// entryMessage is sent by every run, so all runs of a test use the same key in the same records table.
var entryMessage = consumertest.Message("entry-1", struct{}{})

const insertEntry = `INSERT INTO entries (key) VALUES ($1) RETURNING id`

// A bank is a PostgreSQL schema that contains the records table and the application's entries table.
type bank struct{ pool *pgxpool.Pool }

func newBank(t *testing.T) bank {
	t.Helper()
	pool := pgtest.OpenPool(t, pgxpool.New, pgtest.NewSchemaURL(t))
	if _, err := postgres.Migrate(t.Context(), pool); err != nil {
		t.Fatal(err)
	}
	pgtest.MustExec(t, pool, `CREATE TABLE entries (id bigserial, key text)`)
	return bank{pool}
}

type handler = func(context.Context, *dedupe.Operation) (int64, error)

func succeed() error { return nil }

// bookWithPgx returns a handler that inserts an entry and invokes the given callback, both inside the transaction.
func bookWithPgx(then func() error) handler {
	return func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (id int64, err error) {
			err = tx.QueryRow(ctx, insertEntry, op.Key().ID).Scan(&id)
			return id, cmp.Or(err, then())
		})
	}
}

func bookWithSQL(db *sql.DB) handler {
	return func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.SQLTx(ctx, op, db, func(tx *sql.Tx) (id int64, err error) {
			err = tx.QueryRowContext(ctx, insertEntry, op.Key().ID).Scan(&id)
			return id, err
		})
	}
}

func (b bank) worker(h handler) consumer.Config {
	return consumer.Config{
		Operation: "book", Store: postgres.New(b.pool), Recovery: dedupe.AtLeastOnce(),
		Dedupe: dedupe.Config{Transactional: true},
		Handler: consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ struct{}) (int64, error) {
			return h(ctx, op)
		}),
	}
}

// entriesAfter runs a message and its duplicate, and returns the IDs of the entries that they created.
func (b bank) entriesAfter(t *testing.T, w *consumertest.Worker, cfg consumer.Config) []string {
	t.Helper()
	pgtest.MustExec(t, b.pool, `DELETE FROM entries`)
	w.UseConfiguredStore = true
	if end := w.Run(cfg, entryMessage, entryMessage); end != consumertest.Completed {
		t.Errorf("got %s, want completed", end)
	}
	const writers = `SELECT count(*) FROM pg_locks WHERE relation = 'entries'::regclass AND mode = 'RowExclusiveLock'`
	if open := pgtest.QueryValue[int](t, b.pool, writers); open != 0 {
		t.Errorf("%d transactions are still open, want each committed or rolled back", open)
	}
	return pgtest.QueryValue[[]string](t, b.pool, `SELECT array_agg(id::text) FROM entries`)
}

func TestEveryCrashCommitsATransactionOnce(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	test := func(t *testing.T, book handler) {
		t.Helper()
		runs := map[string]int{}
		consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
			ids := b.entriesAfter(t, w, b.worker(book))
			if replayed := w.Outcomes[1].Result; !slices.Equal(ids, []string{replayed}) {
				t.Errorf("got the entries %v, want only %s", ids, replayed)
			}
			runs[path.Base(t.Name())] = w.Outcomes[0].Runs
		})
		for point, want := range map[string]int{
			"crash_before_the_commit": 2, "crash_after_the_commit": 1, "lost_response_to_the_commit": 1,
		} {
			if runs[point] != want {
				t.Errorf("%s: the handler ran %d times, want %d", point, runs[point], want)
			}
		}
	}
	t.Run("pgx", func(t *testing.T) { test(t, bookWithPgx(succeed)) })
	t.Run("sql", func(t *testing.T) { test(t, bookWithSQL(stdlib.OpenDBFromPool(b.pool))) })
}

func TestEveryCrashFindsAWriteOutsideTheTransaction(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	wrong := func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.Tx(ctx, op, func(pgx.Tx) (id int64, err error) {
			err = b.pool.QueryRow(ctx, insertEntry, op.Key().ID).Scan(&id)
			return id, err
		})
	}
	var twice []string
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		if len(b.entriesAfter(t, w, b.worker(wrong))) == 2 {
			twice = append(twice, path.Base(t.Name()))
		}
	})
	if want := []string{"crash_before_the_commit"}; !slices.Equal(twice, want) {
		t.Errorf("the runs %q inserted two entries, want %q", twice, want)
	}
}

// A crash in a step that runs inside or after Tx happens while the transaction is still open.
func TestEveryCrashInAStepRollsTheTransactionBack(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	for _, place := range []string{"before", "inside", "after"} {
		t.Run(place, func(t *testing.T) {
			consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
				var paid []string
				cfg := b.worker(bookAndPay(place, &paid))
				cfg.Dedupe.Transactional = false
				cfg.Recovery = reconcile.Lookup(time.Minute, reconcile.Step("pay",
					func(_ context.Context, q reconcile.Query) (string, bool, error) {
						return "paid", slices.Contains(paid, q.DownstreamKey), nil
					}))
				if ids := b.entriesAfter(t, w, cfg); len(ids) != 1 || len(paid) != 1 {
					t.Errorf("got %d entries and %d payments, want one of each", len(ids), len(paid))
				}
			})
		})
	}
}

// bookAndPay returns a handler that pays before, inside or after its call to Tx.
func bookAndPay(place string, paid *[]string) handler {
	return func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		pay := func(here string) error {
			if here != place {
				return nil
			}
			_, err := dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
				*paid = append(*paid, key)
				return "paid", nil
			})
			return err
		}
		if err := pay("before"); err != nil {
			return 0, err
		}
		id, err := bookWithPgx(func() error { return pay("inside") })(ctx, op)
		if err != nil {
			return 0, err
		}
		return id, pay("after")
	}
}

func TestCheckRecoveryCommitsEachTransactionOnceAndSendsNoMessage(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	var keys []string
	pay := func(_ context.Context, key string) (string, error) {
		keys = append(keys, key)
		return "ch_" + strconv.Itoa(slices.Index(keys, key)), nil
	}
	cfg := b.worker(func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		if _, err := dedupe.Step(ctx, op, "pay", pay); err != nil {
			return 0, err
		}
		receipt := dedupe.OutboxMessage{To: "receipts", Key: op.Key().ID, Body: []byte("{}")}
		return bookWithPgx(func() error { return outbox.Send(ctx, op, receipt) })(ctx, op)
	})
	cfg.Recovery = dedupe.SameKey(time.Hour)
	cfg.Dedupe = dedupe.Config{Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error {
		t.Error("the config's sender was called")
		return nil
	})}
	w := consumertest.New(t)
	w.UseConfiguredStore = true
	w.CheckRecovery(cfg, entryMessage, consumertest.Message("entry-2", struct{}{}))
	entries := pgtest.QueryValue[int](t, b.pool, `SELECT count(*) FROM entries`)
	if receipts := len(w.Outcomes[0].Sent) + len(w.Outcomes[1].Sent); len(keys) != 4 || entries != 2 || receipts != 2 {
		t.Errorf("got %d requests, %d entries and %d receipts, want 4, 2 and 2", len(keys), entries, receipts)
	}
}

func TestStacksUseConfiguredStoreWithoutSharingRecords(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	for want := 1; want <= 2; want++ {
		stack := localtest.New(t)
		stack.UseConfiguredStore = true
		stack.Send(entryMessage, entryMessage)
		cfg := b.worker(bookWithPgx(succeed))
		cfg.Workers = 1 // With a single handler, the duplicate is skipped without having to back off.
		stack.Run(cfg)
		if got := pgtest.QueryValue[int](t, b.pool, `SELECT count(*) FROM entries`); got != want {
			t.Errorf("got %d entries after %d stacks, want one for each", got, want)
		}
	}
}
