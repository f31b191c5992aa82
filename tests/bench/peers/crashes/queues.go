package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/peers/river/refundjob"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// A queueOpener creates the queue for one crash trial. postgres is the URL of the server shared by all trials.
type queueOpener func(ctx context.Context, postgres string) (crash.Queue, error)

func openSQS(ctx context.Context, _ string) (crash.Queue, error) { return crash.OpenSQS(ctx, 0) }

// sqsOpener returns a queueOpener for an SQS queue with the given visibility timeout, or the default if it is 0.
func sqsOpener(visibility time.Duration) queueOpener {
	return func(ctx context.Context, _ string) (crash.Queue, error) { return crash.OpenSQS(ctx, visibility) }
}

// sqsWithDatabase pairs a queue with a database, for workers that read from SQS and write to PostgreSQL.
type sqsWithDatabase struct {
	crash.Queue

	database string
}

// withDatabase returns a queueOpener that also creates a database for the workers.
func withDatabase(open queueOpener) queueOpener {
	return func(ctx context.Context, postgres string) (crash.Queue, error) {
		database, err := newDatabase(ctx, postgres)
		if err != nil {
			return nil, err
		}
		queue, err := open(ctx, postgres)
		if err != nil {
			return nil, err
		}
		return sqsWithDatabase{queue, database}, nil
	}
}

func (d sqsWithDatabase) Task() task.Task {
	t := d.Queue.Task()
	t.Database = d.database
	return t
}

// newDatabase creates an empty database and returns its URL. It needs no cleanup because the server is temporary.
func newDatabase(ctx context.Context, postgres string) (string, error) {
	conn, err := pgx.Connect(ctx, postgres)
	if err != nil {
		return "", fmt.Errorf("creating a database: %w", err)
	}
	defer func() { _ = conn.Close(ctx) }()
	name := "trial_" + strings.ToLower(rand.Text())
	if _, err := conn.Exec(ctx, "CREATE DATABASE "+name); err != nil {
		return "", fmt.Errorf("creating a database: %w", err)
	}
	return postgres + "&dbname=" + name, nil
}

// riverQueue adapts River's job table to [crash.Queue], treating jobs as messages and discarded jobs as dead letters.
type riverQueue struct {
	database string
	pool     *pgxpool.Pool
	client   *river.Client[pgx.Tx]
}

// riverQueueOpener returns a queueOpener for a River queue that attempts each job up to maxAttempts times.
func riverQueueOpener(maxAttempts int) queueOpener {
	return func(ctx context.Context, postgres string) (crash.Queue, error) {
		database, err := newDatabase(ctx, postgres)
		if err != nil {
			return nil, err
		}
		pool, err := pgxpool.New(ctx, database)
		if err != nil {
			return nil, err
		}
		client, err := setUpRiver(ctx, pool, maxAttempts)
		if err != nil {
			pool.Close()
			return nil, fmt.Errorf("setting up River: %w", err)
		}
		return riverQueue{database, pool, client}, nil
	}
}

func setUpRiver(ctx context.Context, pool *pgxpool.Pool, maxAttempts int) (*river.Client[pgx.Tx], error) {
	driver := riverpgxv5.New(pool)
	migrator, err := rivermigrate.New(driver, &rivermigrate.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	if _, err := migrator.Migrate(ctx, rivermigrate.DirectionUp, nil); err != nil {
		return nil, err
	}
	return river.NewClient(driver, &river.Config{MaxAttempts: maxAttempts})
}

func (q riverQueue) Task() task.Task { return task.Task{Database: q.database} }

func (q riverQueue) Send(ctx context.Context, r task.Refund) error {
	_, err := q.client.Insert(ctx, refundjob.Args(r), nil)
	return err
}

func (q riverQueue) Backlog(ctx context.Context) (queued, deadLetters []string, err error) {
	const backlog = `SELECT
		array_agg(args->>'charge') FILTER (WHERE finalized_at IS NULL),
		array_agg(args->>'charge') FILTER (WHERE state IN ('discarded', 'cancelled'))
		FROM river_job`
	err = q.pool.QueryRow(ctx, backlog).Scan(&queued, &deadLetters)
	return queued, deadLetters, err
}

// NeedsAttention is always false, because a River job has no state for an unknown outcome.
func (riverQueue) NeedsAttention(context.Context, string) (bool, error) { return false, nil }

func (q riverQueue) Close() { q.pool.Close() }
