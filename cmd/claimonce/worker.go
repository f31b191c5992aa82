package main

import (
	"context"
	"slices"
	"strings"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/internal/admin"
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
	k.Password = a.env("CLAIMONCE_KAFKA_PASSWORD")
	k.Extra = a.kafka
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

// routingFlags adds the flags that repeat the worker's routes. They take no lists, because a name may have a comma.
func (a *app) routingFlags(cmd *cobra.Command, r *admin.Routing) {
	if name := a.env("CLAIMONCE_OPERATION"); name != "" {
		r.Operations = []string{name}
	}
	r.Types = map[string]string{}
	f := cmd.Flags()
	f.VarP(&operations{names: &r.Operations}, "operation", "o",
		"`name` of the operation; repeat it for several (default $CLAIMONCE_OPERATION)")
	f.Var(messageTypes(r.Types), "type",
		"`type=operation` if a value of Operation-Name is not the operation's name")
	f.StringVar(&r.Untyped, "untyped", "", "`name` of the operation that takes messages without Operation-Name")
}

// operations is a flag that can be repeated. Its first use replaces the default, even with an empty name.
type operations struct {
	names *[]string
	given bool
}

// Set implements pflag.Value.
func (o *operations) Set(name string) error {
	if !o.given {
		*o.names = nil
	}
	o.given = true
	if name != "" && !slices.Contains(*o.names, name) {
		*o.names = append(*o.names, name)
	}
	return nil
}

// Type implements pflag.Value.
func (o *operations) Type() string { return "name" }

// String implements pflag.Value.
func (o *operations) String() string { return strings.Join(*o.names, ", ") }

// messageTypes is a flag that maps types to their operations.
type messageTypes map[string]string

// Set implements pflag.Value.
func (t messageTypes) Set(pair string) error {
	name, operation, _ := strings.Cut(pair, "=")
	switch {
	case name == "" || operation == "":
		return usage("write it as in order.refund=refund")
	case t[name] != "" && t[name] != operation:
		return usage("the type %q can ask for only one operation", name)
	}
	t[name] = operation
	return nil
}

// Type implements pflag.Value.
func (messageTypes) Type() string { return "pair" }

// String implements pflag.Value.
func (messageTypes) String() string { return "" }
