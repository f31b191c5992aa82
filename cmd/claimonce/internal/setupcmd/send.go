package setupcmd

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
	"github.com/claimonce/claimonce/store"
)

// An outgoingMessage is the message that the send command publishes.
type outgoingMessage struct{ operation, tenant, key, body string }

// send publishes the message as it is. Unlike a job, it may have any body, and a key that a worker rejects.
func (m outgoingMessage) send(ctx context.Context, sender store.Sender, to, group string) error {
	batch := store.OutboxBatch{Key: store.Key{Tenant: m.tenant}, Messages: []store.OutboxMessage{{
		To: to, Operation: m.operation, Key: m.key, Group: group, Body: []byte(m.body), ID: rand.Text(),
	}}}
	if err := sender.Validate(batch); err != nil {
		return fmt.Errorf("nothing was sent: %w", err)
	}
	if err := sender.Send(ctx, batch); err != nil {
		return fmt.Errorf("sending failed; to try again, use the same key: %w", err)
	}
	return nil
}

func (a *app) newSendCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "send [KEY] BODY", Short: "Send one message with an idempotency key to SQS or Kafka",
		Long: `send publishes one message to an SQS queue or a Kafka topic, with KEY in the Idempotency-Key attribute
or header. Use it to try out a worker. The message is sent immediately, without an audit entry. Workers
treat it like any other message, so a new key causes real side effects. Omit KEY if the worker reads its
key from a JSON body.

If the worker has routes, pass --operation. A worker without routes doesn't need it, and rejects a
message that specifies a different operation.

On a FIFO queue, KEY is also the message group id, and SQS does not deduplicate repeated sends. On
Kafka, KEY is also the record key.`,
		Example: `  claimonce send --queue mail user-17 '{"to":"ann@example.com"}'
  claimonce send --queue jobs --operation mail order-17 '{"to":"ann@example.com"}'
  claimonce send --brokers localhost:9092 --topic mail user-17 '{"to":"ann@example.com"}'`,
	}
	name := cmd.Flags().String("queue", "", "`name` or URL of the SQS queue")
	var k queueflags.KafkaFlags
	a.Brokers.AddKafkaFlags(cmd, &k, "`name` of the Kafka topic")
	var m outgoingMessage
	// Ignore $CLAIMONCE_OPERATION. A user may have set it just to inspect records, and here it would silently select
	// the handler to run.
	cmd.Flags().StringVarP(&m.operation, "operation", "o", "",
		"`name` to set in the Operation-Name attribute or header; $CLAIMONCE_OPERATION is not used")
	cmd.Flags().StringVarP(&m.tenant, "tenant", "t", "", "`name` to set in the Tenant attribute or header")
	cmd.Args = func(_ *cobra.Command, args []string) error {
		keyless := len(args) == 1 && strings.HasPrefix(args[0], "{") // A lone argument must be a JSON body.
		if len(args) != 2 && !keyless || slices.Contains(args, "") || (*name == "") == (len(k.Topics) == 0) {
			return exit.Usagef("specify --queue or --topic, a key (unless the body contains it), " +
				"and the body in quotes")
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		m.key = strings.Join(args[:len(args)-1], "")
		m.body = args[len(args)-1]
		if len(k.Topics) > 0 {
			return a.produceToKafka(cmd.Context(), &k, m)
		}
		if k.IsSet() {
			return exit.Usagef("%w", queueflags.ErrTwoBrokers)
		}
		return a.sendToSQS(cmd.Context(), *name, m)
	}
	return cmd
}

func (a *app) sendToSQS(ctx context.Context, name string, m outgoingMessage) error {
	cfg, err := a.Env.LoadAWSConfig(ctx, "SQS")
	if err != nil {
		return err
	}
	w := queueflags.WorkerSettings{SQS: awssqs.NewFromConfig(cfg, sqsconfig.ApplyOptions)}
	url, err := w.QueueURL(ctx, name)
	if err != nil {
		return err
	}
	var group string
	if strings.HasSuffix(url, ".fifo") {
		group = m.key
	}
	return m.send(ctx, sqs.NewSender(sqs.SenderConfig{Client: w.SQS}), url, group)
}

func (a *app) produceToKafka(ctx context.Context, k *queueflags.KafkaFlags, m outgoingMessage) error {
	if len(k.Topics) > 1 {
		return exit.Usagef("send accepts only one --topic")
	}
	if err := k.ValidateConnection(); err != nil {
		return exit.Usagef("%w", err)
	}
	if err := a.Brokers.LoadKafkaCredentials(ctx, k); err != nil {
		return err
	}
	sender := k.NewSender()
	defer func() { _ = sender.Close(ctx) }() // The message has been sent, or its error is being returned.
	return m.send(ctx, sender, k.Topics[0], m.key)
}
