// Command kafkaloop shows how to use dedupe.Do in your own Kafka consumer loop. It sends each email once. Copy the
// folder and replace sendEmail.
//
//	go run ./examples/kafkaloop BROKERS TABLE
//
// The topics emails and emails.dead must exist. See README.md, which also covers sarama and kafka-go.
package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: kafkaloop BROKERS TABLE")
	}
	brokers, tableName := strings.Split(args[0], ","), args[1]
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	table := dynamo.Table(tableName)
	if err := table.Check(ctx); err != nil && !errors.Is(err, store.ErrNoIndex) {
		return err
	}
	client, err := dedupe.NewClient(table, dedupe.Config{MaxAttempts: 10})
	if err != nil {
		return err
	}

	kafka, err := newKafkaClient(kgo.SeedBrokers(brokers...))
	if err != nil {
		return err
	}
	defer kafka.Close()
	consume(ctx, kafka, &mailer{dedupe: client, send: sendEmail, log: slog.Default()})
	return nil
}

// sendEmail stands in for the call to your mail provider. Errors are retried unless wrapped with dedupe.Permanent.
func sendEmail(_ context.Context, e email) error {
	fmt.Printf("sending %q to %q\n", e.ID, e.To)
	return nil
}
