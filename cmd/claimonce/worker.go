package main

import (
	"context"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/internal/sqsclient"
)

// workerFlags adds the flags that name the worker's operations and its queue or topic.
func (a *app) workerFlags(cmd *cobra.Command) *worker.Settings {
	w, f := &worker.Settings{}, cmd.Flags()
	a.routingFlags(cmd, &w.Routing)
	a.tenantFlag(cmd, &w.Tenant)
	f.StringVar(&w.Queue, "queue", "", "`name` or URL of the worker's SQS queue")
	f.StringVar(&w.DeadLetters, "dead-letters", "",
		"`name` of the dead-letter queue or topic (default: from the SQS redrive policy)")
	f.StringVar(&w.Kafka.RedriveGroup, "redrive-group", "",
		"Kafka `group` that tracks redrives (default claimonce-redrive-<dead-letter topic>)")
	a.kafkaFlags(cmd, &w.Kafka, "`name` of the worker's Kafka topic, or several with commas")
	return w
}

// kafkaFlags adds the flags that name a topic and say how to reach it.
func (a *app) kafkaFlags(cmd *cobra.Command, k *worker.Kafka, topicHelp string) {
	f := cmd.Flags()
	k.Password, k.Extra = a.env("CLAIMONCE_KAFKA_PASSWORD"), a.kafka
	f.StringSliceVar(&k.Brokers, "brokers", nil, "`addresses` of Kafka brokers, as in kafka-1.example.com:9092")
	f.StringSliceVar(&k.Topics, "topic", nil, topicHelp)
	f.BoolVar(&k.TLS, "tls", false, "connect to Kafka with TLS; --sasl-user requires it, except on localhost")
	f.StringVar(&k.User, "sasl-user", "", "Kafka user `name`; the password comes from $CLAIMONCE_KAFKA_PASSWORD")
	f.StringVar(&k.Mechanism, "sasl-mechanism", "PLAIN", "SASL `name`: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
}

func renamedTopicFlag(cmd *cobra.Command, k *worker.Kafka) {
	cmd.Flags().StringSliceVar(&k.Renamed, "renamed-topic", nil,
		"`old=new` sends the dead letters of a Kafka topic that is gone to one in --topic")
}

// connectWorker checks the worker's flags, and adds an SQS client if they need one.
func (a *app) connectWorker(ctx context.Context, w *worker.Settings) error {
	if err := w.Check(); err != nil {
		return usage("%w", err)
	}
	if w.Queue == "" {
		return nil
	}
	cfg, err := a.aws(ctx, "SQS")
	if err == nil {
		w.SQS = awssqs.NewFromConfig(cfg, sqsclient.Options)
	}
	return err
}
