package cli

import (
	"context"
	"slices"
	"strings"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
	"github.com/claimonce/claimonce/internal/redrive"
)

// Brokers adds the flags that describe a worker's queue or topic, and connects to its broker.
type Brokers struct{ env Env }

// AddWorkerFlags adds the flags that specify the worker's operations and its queue or topic.
func (b *Brokers) AddWorkerFlags(cmd *cobra.Command) *queueflags.WorkerSettings {
	w, f := &queueflags.WorkerSettings{}, cmd.Flags()
	b.addRoutingFlags(cmd, &w.OperationRouting)
	addTenantFlag(cmd, &w.Tenant)
	f.StringVar(&w.Queue, "queue", "", "`name` or URL of the worker's SQS queue")
	f.StringVar(&w.DeadLetterQueue, "dead-letters", "",
		"`name` of the dead-letter queue or topic (default: from the SQS redrive policy)")
	f.StringVar(&w.Kafka.RedriveGroup, "redrive-group", "",
		"Kafka `group` that tracks redrives (default claimonce-redrive-<dead-letter topic>)")
	b.AddKafkaFlags(cmd, &w.Kafka, "`name` of the worker's Kafka topic, or a comma-separated list")
	return w
}

// AddKafkaFlags adds the flags for the Kafka topic and connection settings.
func (b *Brokers) AddKafkaFlags(cmd *cobra.Command, k *queueflags.KafkaFlags, topicHelp string) {
	f := cmd.Flags()
	k.Password = b.env.Getenv("CLAIMONCE_KAFKA_PASSWORD")
	k.ExtraOpts = b.env.KafkaOpts
	f.StringSliceVar(&k.Brokers, "brokers", nil, "`addresses` of Kafka brokers, such as kafka-1.example.com:9092")
	f.StringSliceVar(&k.Topics, "topic", nil, topicHelp)
	f.BoolVar(&k.TLS, "tls", false, "connect to Kafka with TLS; --sasl-user requires it, except on localhost")
	f.StringVar(&k.CAFile, "tls-ca", "", "PEM `file` of the brokers' private CA; implies --tls")
	f.StringVar(&k.CertFile, "tls-cert", "", "PEM `file` of a client certificate for Kafka; implies --tls")
	f.StringVar(&k.KeyFile, "tls-key", "", "PEM `file` of the client certificate's private key")
	f.StringVar(&k.User, "sasl-user", "", "Kafka user `name`; the password comes from $CLAIMONCE_KAFKA_PASSWORD")
	f.StringVar(&k.SASLMechanism, "sasl-mechanism", "",
		"SASL `name`: PLAIN (the default), SCRAM-SHA-256, SCRAM-SHA-512 or AWS_MSK_IAM")
}

// LoadKafkaCredentials loads the credentials that k requires. The flags in k must already be validated.
func (b *Brokers) LoadKafkaCredentials(ctx context.Context, k *queueflags.KafkaFlags) error {
	if err := k.LoadCredentials(textfile.ReadSmall); err != nil {
		return exit.Usagef("%w", err)
	}
	if !k.UsesIAM() {
		return nil
	}
	cfg, err := b.env.LoadAWSConfig(ctx, "KAFKA")
	k.AWSCredentials = cfg.Credentials
	return err
}

// AddRenameFlags adds the flags that send a dead letter to a queue or topic that it did not come from.
func AddRenameFlags(cmd *cobra.Command, w *queueflags.WorkerSettings) {
	cmd.Flags().StringSliceVar(&w.RenamedQueues, "renamed-queue", nil,
		"`old=new` sends an SQS queue's dead letters to its replacement in --queue")
	cmd.Flags().StringSliceVar(&w.Kafka.RenamedTopics, "renamed-topic", nil,
		"`old=new` sends a Kafka topic's dead letters to a replacement or private topic in --topic")
}

// Connect validates w and adds either an SQS client or Kafka credentials to it.
func (b *Brokers) Connect(ctx context.Context, w *queueflags.WorkerSettings) error {
	if err := w.Validate(); err != nil {
		return exit.Usagef("%w", err)
	}
	if w.Queue == "" {
		return b.LoadKafkaCredentials(ctx, &w.Kafka)
	}
	cfg, err := b.env.LoadAWSConfig(ctx, "SQS")
	if err == nil {
		w.SQS = awssqs.NewFromConfig(cfg, sqsconfig.ApplyOptions)
	}
	return err
}

// addRoutingFlags adds the flags that describe how the worker maps message types to operations. This program needs the
// operation name to find a message's record, but cannot read the worker's config. The flags don't accept
// comma-separated lists, because a name may contain a comma.
func (b *Brokers) addRoutingFlags(cmd *cobra.Command, r *redrive.OperationRouting) {
	if name := b.env.Getenv("CLAIMONCE_OPERATION"); name != "" {
		r.Operations = []string{name}
	}
	r.Types = map[string]string{}
	f := cmd.Flags()
	f.VarP(&operationsFlag{names: &r.Operations}, "operation", "o",
		"`name` of the operation; repeatable (default $CLAIMONCE_OPERATION)")
	f.Var(operationByTypeFlag(r.Types), "type",
		"`type=operation` maps an Operation-Name value to an operation with a different name")
	f.StringVar(&r.DefaultOperation, "default-operation", "",
		"`name` of the operation that handles messages without Operation-Name")
}

// operationsFlag is a flag that can be repeated. Passing the flag discards the default, even if the value is empty.
type operationsFlag struct {
	names   *[]string
	changed bool
}

// Set implements pflag.Value.
func (o *operationsFlag) Set(name string) error {
	if !o.changed {
		*o.names = nil
	}
	o.changed = true
	if name != "" && !slices.Contains(*o.names, name) {
		*o.names = append(*o.names, name)
	}
	return nil
}

// Type implements pflag.Value.
func (o *operationsFlag) Type() string { return "name" }

// String implements pflag.Value.
func (o *operationsFlag) String() string { return strings.Join(*o.names, ", ") }

// operationByTypeFlag is a flag that maps message types to operations.
type operationByTypeFlag map[string]string

// Set implements pflag.Value.
func (t operationByTypeFlag) Set(pair string) error {
	name, operation, _ := strings.Cut(pair, "=")
	switch {
	case name == "" || operation == "":
		return exit.Usagef("expected type=operation, as in order.refund=refund")
	case t[name] != "" && t[name] != operation:
		return exit.Usagef("the type %q can map to only one operation", name)
	}
	t[name] = operation
	return nil
}

// Type implements pflag.Value.
func (operationByTypeFlag) Type() string { return "pair" }

// String implements pflag.Value.
func (operationByTypeFlag) String() string { return "" }
