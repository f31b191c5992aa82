// Command firstoutbox is the complete version of the example producer from docs/outbox.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"log/slog"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store/postgres"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	pool, err := pgxpool.New(ctx, os.Getenv("CLAIMONCE_POSTGRES"))
	if err != nil {
		return err
	}
	defer pool.Close()
	store := postgres.New(pool)
	if err := store.Check(ctx); err != nil {
		return err
	}
	go store.RunSweeper(ctx, slog.Default()) // The sweeper deletes expired records.

	sender := sqs.NewSender(sqs.SenderConfig{}) // or kafka.NewSender
	client, err := dedupe.NewClient(store, dedupe.Config{Sender: sender, Logger: slog.Default()})
	if err != nil {
		return err
	}
	relay, err := outbox.NewRelay(client, "save-invoice")
	if err != nil {
		return err
	}
	if err := saveInvoice(ctx, pool, client, "invoice-18", "bob@example.com"); err != nil {
		return err
	}
	relay.Run(ctx) // The relay sends messages left unsent by a crash. In a server, run it in a goroutine.
	return nil
}

func saveInvoice(ctx context.Context, pool *pgxpool.Pool, client *dedupe.Client, id, to string) error {
	body, err := json.Marshal(map[string]string{"to": to})
	if err != nil {
		return err
	}
	key := dedupe.Key{Operation: "save-invoice", ID: id} // must differ from the worker's operation name
	message := dedupe.OutboxMessage{To: os.Getenv("QUEUE_URL"), Operation: "send-invoice", Key: id, Body: body}
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if err := postgres.SendTx(ctx, client, tx, key, message); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, `INSERT INTO invoices (id, recipient) VALUES ($1, $2)`, id, to)
		return err
	})
	if err != nil && !errors.Is(err, outbox.ErrDuplicate) {
		return err // safe to retry with the same key
	}
	_ = outbox.Flush(ctx, client, key) // Send now. If this fails, the relay sends the message later.
	return nil
}
