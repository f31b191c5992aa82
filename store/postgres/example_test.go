package postgres_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// The examples without an Output comment require a PostgreSQL server, so they are compiled but not run.

func ExampleDatabase() {
	ctx := context.Background()
	records := postgres.Database(os.Getenv("DATABASE_URL"))
	if err := records.Check(ctx); err != nil { // A consumer does this automatically.
		log.Fatal(err)
	}
	go records.RunSweeper(ctx, nil) // PostgreSQL has no TTL.
}

func ExampleMigrate() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	added, err := postgres.Migrate(ctx, pool)
	if err != nil {
		log.Fatal(err)
	}
	log.Println("added:", added)
}

// If you use your own migration tool, apply these files in filename order.
func ExampleMigrations() {
	names, err := fs.Glob(postgres.Migrations(), "*.sql")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(names[0])
	// Output: 001_create_claimonce_records.sql
}

func ExampleTx() {
	ctx := context.Background()
	records := postgres.Database(os.Getenv("DATABASE_URL"))
	client, err := dedupe.NewClient(records, dedupe.Config{Transactional: true})
	if err != nil {
		log.Fatal(err)
	}
	book := func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (id int64, err error) {
			err = tx.QueryRow(ctx, `INSERT INTO entries (key) VALUES ($1) RETURNING id`, op.Key().ID).Scan(&id)
			return id, err
		})
	}
	for range 2 { // Both calls get the same id, and one row is inserted.
		key := store.Key{Operation: "book", ID: "entry-1"}
		reply, err := dedupe.Do(ctx, client, key, []byte(`{}`), dedupe.AtLeastOnce(), book)
		log.Println(reply.Value, err)
	}
}

func ExampleSQLTx() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	db := stdlib.OpenDBFromPool(pool)
	client, err := dedupe.NewClient(postgres.New(pool), dedupe.Config{Transactional: true})
	if err != nil {
		log.Fatal(err)
	}
	book := func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return postgres.SQLTx(ctx, op, db, func(tx *sql.Tx) (id int64, err error) {
			err = tx.QueryRowContext(ctx, `INSERT INTO entries (key) VALUES ($1) RETURNING id`, op.Key().ID).Scan(&id)
			return id, err
		})
	}
	key := store.Key{Operation: "book", ID: "entry-1"}
	reply, err := dedupe.Do(ctx, client, key, []byte(`{}`), dedupe.AtLeastOnce(), book)
	log.Println(reply.Value, err)
}

// A job saves a payout and enqueues a message for it in one transaction.
func ExampleSendTx() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error { // Use an SQS or Kafka sender.
		log.Println("sent to", batch.Messages[0].To)
		return nil
	})
	client, err := dedupe.NewClient(postgres.New(pool), dedupe.Config{Sender: sender})
	if err != nil {
		log.Fatal(err)
	}

	key := store.Key{Operation: "request-payout", ID: "4711"}
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		message := store.OutboxMessage{To: "payouts", Operation: "payout", Key: key.ID}
		if err := postgres.SendTx(ctx, client, tx, key, message); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `INSERT INTO payouts (id) VALUES ($1)`, key.ID)
		return err
	})
	if err != nil && !errors.Is(err, outbox.ErrDuplicate) {
		log.Fatal(err) // It is safe to run the job again.
	}
	if err := outbox.Flush(ctx, client, key); err != nil {
		log.Println("the relay will send it:", err)
	}
}

// A job saves a payout and enqueues a message for it in one database/sql transaction.
func ExampleSendSQLTx() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	// Use an SQS or Kafka sender.
	sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return nil })
	client, err := dedupe.NewClient(postgres.New(pool), dedupe.Config{Sender: sender})
	if err != nil {
		log.Fatal(err)
	}

	key := store.Key{Operation: "request-payout", ID: "4711"}
	save := func() error {
		tx, err := stdlib.OpenDBFromPool(pool).BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }() // Rollback is a no-op after Commit.
		message := store.OutboxMessage{To: "payouts", Operation: "payout", Key: key.ID}
		if err := postgres.SendSQLTx(ctx, client, tx, key, message); err != nil {
			return err
		}
		if _, err := tx.ExecContext(ctx, `INSERT INTO payouts (id) VALUES ($1)`, key.ID); err != nil {
			return err
		}
		return tx.Commit()
	}
	if err := save(); err != nil && !errors.Is(err, outbox.ErrDuplicate) {
		log.Fatal(err) // It is safe to run the job again.
	}
	if err := outbox.Flush(ctx, client, key); err != nil {
		log.Println("the relay will send it:", err)
	}
}
