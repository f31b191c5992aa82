package kafka_test

import (
	"context"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/claimonce/claimonce/adapters/kafka"
)

// Connect to brokers that require TLS and a password.
func ExampleOpen() {
	login := scram.Auth{User: "refunds", Pass: os.Getenv("KAFKA_PASSWORD")}
	source, err := kafka.Open(context.Background(), kafka.Config{
		Brokers:    []string{"kafka-1.example.com:9096"},
		Group:      "refunds",
		Topics:     []string{"refunds"},
		DeadLetter: "refunds.dead",
		Options:    []kgo.Opt{kgo.DialTLS(), kgo.SASL(login.AsSha512Mechanism())},
	})
	if err != nil {
		panic(err)
	}
	_ = source // Pass it to consumer.New.
}
