package pgbill

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/store/postgres"
)

// This file defines the claimonce consumers whose cost on PostgreSQL is measured. Their handlers write to the
// idempotency record in different ways: one completes it in its own transaction, one makes a single provider call, and
// one makes three calls that are each recorded as a step.

// Handlers is the number of concurrent handlers in the fast workloads.
const Handlers = 16

// slowHandlers is the number of concurrent handlers in the slow workloads. It is high enough that claims fill many
// pages before the first handler returns. That is the hardest case for PostgreSQL's heap-only tuple (HOT) updates,
// which need free space on the same page as the row.
const slowHandlers = 400

// A workload is a named consumer configuration. Its source and store are filled in when it runs.
type workload struct {
	name   string
	config consumer.Config
}

type ledgerEntry struct {
	Amount int `json:"amount"`
}

type refundRequest ledgerEntry

func (r refundRequest) Labels() map[string]string {
	return map[string]string{"order": fmt.Sprintf("ord_%08d", r.Amount), "amount": strconv.Itoa(r.Amount) + " EUR"}
}

func txWorkload(name string, workers int, takes time.Duration) workload {
	book := func(ctx context.Context, op *dedupe.Operation, e ledgerEntry) (int64, error) {
		sleepWithJitter(ctx, takes)
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (int64, error) { return InsertLedgerEntry(ctx, tx, e.Amount) })
	}
	return workload{name, consumer.Config{
		Operation: "book", Handler: consumer.JSON(book), Workers: workers,
		Recovery: dedupe.AtLeastOnce(), Dedupe: dedupe.Config{Transactional: true},
	}}
}

func callWorkload(name string, workers int, takes time.Duration) workload {
	call := func(ctx context.Context, key string, _ refundRequest) (string, error) {
		return fakeProviderCall(takes)(ctx, key)
	}
	return workload{name, consumer.Config{
		Operation: "refund", Handler: consumer.Call(call), Workers: workers, Recovery: dedupe.SameKey(24 * time.Hour),
	}}
}

func stepsWorkload(name string, workers int, takes time.Duration) workload {
	handle := func(ctx context.Context, op *dedupe.Operation, _ refundRequest) (id string, err error) {
		for _, step := range []string{"refund", "book", "notify"} {
			if id, err = dedupe.Step(ctx, op, step, fakeProviderCall(takes)); err != nil {
				return "", err
			}
		}
		return id, nil
	}
	return workload{name, consumer.Config{
		Operation: "refund", Handler: consumer.JSON(handle), Workers: workers, Recovery: dedupe.SameKey(24 * time.Hour),
	}}
}

// fakeProviderCall simulates a provider call that returns an ID of the same length as a Stripe refund ID.
func fakeProviderCall(takes time.Duration) func(ctx context.Context, key string) (string, error) {
	return func(ctx context.Context, key string) (string, error) {
		sleepWithJitter(ctx, takes)
		return "re_" + key[:24], ctx.Err()
	}
}

func sleepWithJitter(ctx context.Context, about time.Duration) {
	if about > 0 {
		backoff.Sleep(ctx, backoff.AddJitter(about))
	}
}

func workloads() []workload {
	return []workload{
		txWorkload("quick transaction", Handlers, 0),
		txWorkload("slow transaction", slowHandlers, time.Second),
		callWorkload("quick call with labels", Handlers, 0),
		callWorkload("slow call with labels", slowHandlers, time.Second),
		stepsWorkload("three slow steps with labels", slowHandlers, time.Second/2),
	}
}

// claimonceContender returns a Contender that runs w. A fillfactor of 0 keeps claimonce's default.
func claimonceContender(w workload, fillfactor int) Contender {
	return Contender{
		Name: "claimonce", Table: "claimonce_records", Run: w.run,
		Lacks: "as configured, protects no effect outside the database; forgets a key after 29 days by default",
		SetUp: func(ctx context.Context, pool *pgxpool.Pool) error {
			if _, err := postgres.Migrate(ctx, pool); err != nil || fillfactor == 0 {
				return err
			}
			_, err := pool.Exec(ctx, fmt.Sprintf(`ALTER TABLE claimonce_records SET (fillfactor = %d)`, fillfactor))
			return err
		},
	}
}

func (w workload) run(ctx context.Context, pool *pgxpool.Pool, messages int) error {
	queue := memqueue.New(memqueue.Config{VisibilityTimeout: 10 * time.Minute})
	for i := range messages {
		body := fmt.Appendf(nil, `{"amount":%d}`, i)
		queue.Send(memqueue.Message{Body: body, Attributes: map[string]string{"Idempotency-Key": UUIDLikeKey(i)}})
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var done atomic.Int64
	cfg := w.config
	cfg.Source = queue.Source()
	cfg.Store = postgres.New(pool)
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Observe = func(_ context.Context, e consumer.Event) {
		if e.Ran && e.Err == nil && done.Add(1) == int64(messages) {
			stop()
		}
	}
	return consumer.Run(ctx, cfg)
}
