package main

import (
	"context"
	"log"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store/memstore"
)

func enqueueOnKafka(t *testing.T) {
	t.Helper()
	sender := kafka.NewSender(kafka.SenderConfig{Brokers: strings.Split(os.Getenv("KAFKA_BROKERS"), ",")})
	job := producer.Job[Invoice]{Key: "invoice-17", Body: Invoice{To: "ann@example.com"}}
	if err := producer.Enqueue(context.Background(), sender, "invoices", job); err != nil {
		log.Fatal(err)
	}
	basetest.Must(t, sender.Close(t.Context()))
}

func TestJobThatIsEnqueuedTwiceOnKafkaRunsOnce(t *testing.T) {
	basetest.SkipIfShort(t)
	cluster := kfake.MustCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "invoices", "invoices.dead"))
	defer cluster.Close()
	t.Setenv("KAFKA_BROKERS", cluster.ListenAddrs()[0])
	enqueueOnKafka(t)
	enqueueOnKafka(t)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	cfg := consumer.Config{
		Source: kafka.Topic("invoices", kafka.Config{
			Brokers: strings.Split(os.Getenv("KAFKA_BROKERS"), ","), Group: "invoices", DeadLetter: "invoices.dead",
		}),
		Operation: "send-invoice", Store: memstore.New(), Recovery: dedupe.AtLeastOnce(),
		Handler: consumer.Job(sendInvoice),
	}
	skipped := make(chan bool, 2)
	cfg.Observe = func(_ context.Context, e consumer.Event) {
		skipped <- e.Skipped
		if len(skipped) == cap(skipped) {
			stop()
		}
	}
	basetest.Must(t, consumer.Run(ctx, cfg))
	if first, second := <-skipped, <-skipped; first == second {
		t.Errorf("got skipped=%t twice, want one run and one skip", first)
	}
}
