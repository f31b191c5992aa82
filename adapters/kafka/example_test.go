package kafka_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// localKafka starts an in-process broker and returns a Config that connects to it.
func localKafka() (cfg kafka.Config, stop func()) {
	var network kfake.VirtualNetwork
	cluster := must(kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(1, "refunds", "refunds.dead", "unused")))
	return kafka.Config{
		Brokers: cluster.ListenAddrs(), Group: "refunds", DeadLetter: "refunds.dead",
		Options: []kgo.Opt{kgo.Dialer(network.DialContext)}, Logger: slog.New(slog.DiscardHandler),
	}, cluster.Close
}

// produceRefund writes one record to the refunds topic.
func produceRefund(cfg kafka.Config) {
	client := must(kgo.NewClient(append(cfg.Options, kgo.SeedBrokers(cfg.Brokers...))...))
	defer client.Close()
	must(client.ProduceSync(context.Background(), &kgo.Record{Topic: "refunds", Value: []byte(`{}`)}).First())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func ExampleTopic() {
	ctx := context.Background()
	cfg, stop := localKafka()
	defer stop()
	produceRefund(cfg)

	source := kafka.Topic("refunds", cfg)

	// Normally you pass the source to a consumer, which makes these calls.
	fmt.Println("check:", source.Check(ctx))
	m := must(source.Receive(ctx, 1))[0]
	fmt.Println(m.ID, "is in flight at position", source.Partitions()[0].Position)
	must(source.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked}))
	fmt.Println("after its ack:", source.Partitions()[0].Position)
	fmt.Println("close:", source.Close(ctx))
	// Output:
	// check: <nil>
	// refunds/0/0 is in flight at position 0
	// after its ack: 1
	// close: <nil>
}

// Connect to brokers that require TLS and a password. Topic itself makes no network calls.
func ExampleTopic_login() {
	login := scram.Auth{User: "refunds", Pass: os.Getenv("KAFKA_PASSWORD")}
	source := kafka.Topic("refunds", kafka.Config{
		Brokers:    []string{"kafka-1.example.com:9096"},
		Group:      "refunds",
		DeadLetter: "refunds.dead",
		Options:    []kgo.Opt{kgo.DialTLS(), kgo.SASL(login.AsSha512Mechanism())},
	})
	fmt.Println(source.Describe().Name, source.Close(context.Background()))
	// Output: the topic refunds in the group refunds <nil>
}

// Send a dead letter back to its topic, preserving its age. Unlike the claimonce redrive command, Redrive does not
// check the operation's state first.
func ExampleSource_Redrive() {
	ctx := context.Background()
	cfg, stop := localKafka()
	defer stop()
	produceRefund(cfg)
	work := kafka.Topic("refunds", cfg)
	m := must(work.Receive(ctx, 1))[0]
	must(work.Settle(ctx, m, queue.Settlement{Disposition: queue.DeadLettered, Reason: deadletter.Exhausted}))

	cfg.Group = "redrive"
	cfg.Order = kafka.OrderNone
	cfg.DeadLetter = "unused" // required, although this source never writes dead letters
	dead := kafka.Topic("refunds.dead", cfg)
	deadLetter := must(dead.Receive(ctx, 1))[0]
	fmt.Println(deadLetter.DeadLetterReason, dead.Redrive(ctx, deadLetter, dead.OriginalTopic(deadLetter)))

	fmt.Println("back as", must(work.Receive(ctx, 1))[0].ID)
	fmt.Println(dead.Close(ctx), work.Close(ctx))
	// Output:
	// attempts_exhausted <nil>
	// back as refunds/0/1
	// <nil> <nil>
}

// A Sender publishes the messages that a handler passes to outbox.Send.
func ExampleNewSender() {
	ctx := context.Background()
	cfg, stop := localKafka()
	defer stop()

	sender := kafka.NewSender(kafka.SenderConfig{Brokers: cfg.Brokers, Options: cfg.Options})

	// Normally you assign the sender to Dedupe.Sender in a consumer.Config, and the engine makes this call.
	err := sender.Send(ctx, store.OutboxBatch{
		Key:      store.Key{Operation: "cancel", ID: "order-17"},
		Messages: []store.OutboxMessage{{To: "refunds", Key: "refund-17", Body: []byte(`{"cents":4200}`)}},
	})
	fmt.Println(err, sender.Close(ctx))

	source := kafka.Topic("refunds", cfg)
	for _, a := range must(source.Receive(ctx, 1))[0].Attributes {
		fmt.Printf("%s: %s\n", a.Name, a.Value)
	}
	fmt.Println(source.Close(ctx))
	// Output:
	// <nil> <nil>
	// Idempotency-Key: refund-17
	// Operation-Key: order-17
	// <nil>
}
