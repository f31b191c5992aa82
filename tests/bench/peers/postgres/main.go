// Command postgres compares the per-message load that claimonce, an inbox table, and River put on PostgreSQL.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"github.com/claimonce/claimonce/tests/bench/pgbill"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := pgbill.Main(ctx, os.Args[1:], pgbill.Contender{
		Name: "River, unique jobs", Table: "river_job", SetUp: migrateRiverSchema, Run: run,
		Lacks: "forgets a key after 24 hours by default",
	})
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "postgres:", err)
		os.Exit(1)
	}
}

func migrateRiverSchema(ctx context.Context, pool *pgxpool.Pool) error {
	migrator, err := rivermigrate.New(riverpgxv5.New(pool), &rivermigrate.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	_, err = migrator.Migrate(ctx, rivermigrate.DirectionUp, nil)
	return err
}

type ledgerEntryArgs struct {
	Key    string `json:"key" river:"unique"`
	Amount int    `json:"amount"`
}

func (ledgerEntryArgs) Kind() string { return "book" }

// A ledgerEntryWorker inserts a ledger entry and completes the job in the same transaction.
type ledgerEntryWorker struct {
	river.WorkerDefaults[ledgerEntryArgs]

	pool *pgxpool.Pool
	left atomic.Int64
	done chan struct{}
}

func (w *ledgerEntryWorker) Work(ctx context.Context, job *river.Job[ledgerEntryArgs]) error {
	err := pgx.BeginFunc(ctx, w.pool, func(tx pgx.Tx) error {
		if _, err := pgbill.InsertLedgerEntry(ctx, tx, job.Args.Amount); err != nil {
			return err
		}
		_, err := river.JobCompleteTx[*riverpgxv5.Driver](ctx, tx, job)
		return err
	})
	if err == nil && w.left.Add(-1) == 0 {
		close(w.done)
	}
	return err
}

func run(ctx context.Context, pool *pgxpool.Pool, messages int) error {
	b := &ledgerEntryWorker{pool: pool, done: make(chan struct{})}
	b.left.Store(int64(messages))
	workers := river.NewWorkers()
	river.AddWorker(workers, b)
	client, err := river.NewClient(riverpgxv5.New(pool), &river.Config{
		Workers: workers, Logger: slog.New(slog.DiscardHandler),
		FetchCooldown: time.Millisecond, FetchPollInterval: 20 * time.Millisecond,
		Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: pgbill.Handlers}},
	})
	if err != nil {
		return err
	}
	if err := insertRiverJobs(ctx, client, messages); err != nil {
		return err
	}
	if err := client.Start(ctx); err != nil {
		return err
	}
	select {
	case <-b.done:
	case <-ctx.Done():
	}
	return client.Stop(ctx)
}

func insertRiverJobs(ctx context.Context, client *river.Client[pgx.Tx], messages int) error {
	const batch = 100
	unique := &river.InsertOpts{UniqueOpts: river.UniqueOpts{ByArgs: true}}
	for first := 0; first < messages; first += batch {
		var jobs []river.InsertManyParams
		for i := first; i < min(first+batch, messages); i++ {
			jobs = append(jobs, river.InsertManyParams{
				Args: ledgerEntryArgs{Key: pgbill.UUIDLikeKey(i), Amount: i}, InsertOpts: unique,
			})
		}
		if _, err := client.InsertMany(ctx, jobs); err != nil {
			return err
		}
	}
	return nil
}
