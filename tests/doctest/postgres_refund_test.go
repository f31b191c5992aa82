//go:build integration

package doctest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
)

// refundRowWorker returns the worker from docs/postgres.md that pays a refund and then updates its row.
func refundRowWorker(pool *pgxpool.Pool, bank Bank) consumer.Config {
	cfg := consumer.Config{Operation: "refund", Store: postgres.New(pool)}
	cfg.Recovery = reconcile.Lookup(2*time.Minute, reconcile.Step("pay", bank.Find))
	cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, r Refund) (string, error) {
		id, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, downstreamKey string) (string, error) {
			return bank.Refund(ctx, downstreamKey, r)
		})
		if errors.Is(err, dedupe.ErrDeclined) { // Any other error must be retried.
			return "", dedupe.GiveUp(err, func(ctx context.Context) error {
				_, err := pool.Exec(ctx, `UPDATE refunds SET state = 'declined' WHERE id = $1`, op.Key().ID)
				return err
			})
		}
		if err != nil {
			return "", err
		}
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (string, error) {
			_, err := tx.Exec(ctx, `UPDATE refunds SET state = 'paid' WHERE id = $1`, op.Key().ID)
			if err != nil {
				return "", dedupe.NotCommitted(err) // The SQL is rolled back, and the retry skips the step.
			}
			return id, nil
		})
	})
	return cfg
}

// A keylessBank does not deduplicate. It pays every request, or declines every request if declines is set.
type keylessBank struct {
	declines bool
	paid     []string
}

func (b *keylessBank) Refund(_ context.Context, key string, _ Refund) (string, error) {
	if b.declines {
		return "", dedupe.Permanent(errors.New("account closed"))
	}
	b.paid = append(b.paid, key)
	return "re_1", nil
}

func (b *keylessBank) Find(_ context.Context, q reconcile.Query) (id string, found bool, _ error) {
	return "re_1", slices.Contains(b.paid, q.DownstreamKey), nil
}

// refundRow processes one refund and returns the state of its row.
func refundRow(t *testing.T, w *consumertest.Worker, pool *pgxpool.Pool, bank Bank) string {
	t.Helper()
	pgtest.MustExec(
		t, pool, `DROP TABLE IF EXISTS refunds; CREATE TABLE refunds AS SELECT 'r-1' AS id, 'open' AS state`,
	)
	w.UseConfiguredStore = true
	w.Run(refundRowWorker(pool, bank), consumertest.Message("r-1", Refund{Cents: 4200}))
	return pgtest.QueryValue[string](t, pool, `SELECT state FROM refunds`)
}

// One of EveryCrash's runs simulates an outage, which would fail the refund if the handler called GiveUp without
// checking for ErrDeclined.
func TestARefundIsPaidOnceAndItsRowUpdated(t *testing.T) {
	t.Parallel()
	pool := newWallet(t).pool
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		bank := &keylessBank{}
		if state := refundRow(t, w, pool, bank); state != "paid" || len(bank.paid) != 1 {
			t.Errorf("the row is %s after %d payments, want paid after one", state, len(bank.paid))
		}
	})
}

func TestRefundAndItsRowAgreeUnderEachRecovery(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	pool := newWallet(t).pool
	pgtest.MustExec(t, pool, `CREATE TABLE refunds AS SELECT 'order-17' AS id, 'open' AS state`)
	forEachRecoveryAndCrash(t, func(t *testing.T, w *consumertest.Worker, r recoveryName) {
		pgtest.MustExec(t, pool, `UPDATE refunds SET state = 'open'`)
		bank := r.newBank()
		cfg := refundRowWorker(pool, bank)
		cfg.Recovery = r.forStep("pay", bank)
		w.UseConfiguredStore = true
		status := w.Run(cfg, refundMessage)
		paidRows := pgtest.QueryValue[int](t, pool, `SELECT count(*) FROM refunds WHERE state = 'paid'`)
		r.wantOnce(t, status, len(bank.keys), paidRows)
	})
}

func TestFailedUpdateAfterThePaymentIsRetriedUnderAtMostOnce(t *testing.T) {
	t.Parallel()
	pool := newWallet(t).pool
	// A rollback does not reset a sequence, so only the first update breaks the constraint.
	pgtest.MustExec(t, pool, `CREATE TABLE refunds AS SELECT 'r-1' AS id, 'open' AS state; CREATE SEQUENCE updates;
		ALTER TABLE refunds ADD CHECK (nextval('updates') > 1) NOT VALID`)
	bank, w := &keylessBank{}, consumertest.New(t)
	cfg := refundRowWorker(pool, bank)
	cfg.Recovery = dedupe.AtMostOnce()
	w.UseConfiguredStore = true
	status := w.Run(cfg, consumertest.Message("r-1", Refund{Cents: 4200}))
	state := pgtest.QueryValue[string](t, pool, `SELECT state FROM refunds`)
	if status != consumertest.Completed || state != "paid" || len(bank.paid) != 1 {
		t.Errorf("got %s and a row that is %s after %d payments, want completed and paid after one",
			status, state, len(bank.paid))
	}
}

func TestDeclineIsRecordedInRefundRow(t *testing.T) {
	t.Parallel()
	pool := newWallet(t).pool
	var states []string
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		states = append(states, refundRow(t, w, pool, &keylessBank{declines: true}))
	})
	if states[0] != "declined" || slices.Contains(states, "paid") {
		t.Errorf("got %q, want declined in the run without a crash, and never paid", states)
	}
}
