package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/internal/sqsclient"
	"github.com/claimonce/claimonce/queue"
)

func (a *app) send() *cobra.Command {
	cmd := &cobra.Command{
		Use: "send [KEY] BODY", Short: "Send one message with an idempotency key to SQS or Kafka",
		Long: `send puts one message into an SQS queue or a Kafka topic, with KEY in the attribute or header
Idempotency-Key. Use it to try a worker. It sends at once, and a worker treats the message like any
other: a new key has an effect. Leave KEY out if the worker takes its key from a JSON body.

On a FIFO queue, KEY is also the message's group, and SQS does not drop a repeat. On Kafka, it is
also the record's key.`,
		Example: `  claimonce send --queue mail user-17 '{"to":"ann@example.com"}'
  claimonce send --brokers localhost:9092 --topic mail user-17 '{"to":"ann@example.com"}'`,
	}
	name := cmd.Flags().String("queue", "", "`name` or URL of the SQS queue")
	var k worker.Kafka
	a.kafkaFlags(cmd, &k)
	tenant := cmd.Flags().StringP("tenant", "t", a.env("CLAIMONCE_TENANT"),
		"`name` to put into the attribute Tenant (default $CLAIMONCE_TENANT)")
	cmd.Args = func(_ *cobra.Command, args []string) error {
		keyless := len(args) == 1 && strings.HasPrefix(args[0], "{") // Anything else may be a key without its body.
		if len(args) != 2 && !keyless || slices.Contains(args, "") || (*name == "") == (len(k.Topics) == 0) {
			return usage("give --queue or --topic, a key if the body has none, and a body; put the body in quotes")
		}
		return nil
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, body := strings.Join(args[:len(args)-1], ""), args[len(args)-1]
		if len(k.Topics) > 0 {
			return produce(cmd.Context(), &k, *tenant, key, body)
		}
		cfg, err := a.aws(cmd.Context(), "SQS")
		if err != nil {
			return err
		}
		w := worker.Settings{SQS: sqs.NewFromConfig(cfg, sqsclient.Options)}
		url, err := w.QueueURL(cmd.Context(), *name)
		if err != nil {
			return err
		}
		if _, err := w.SQS.SendMessage(cmd.Context(), keyedMessage(url, *tenant, key, body)); err != nil {
			return fmt.Errorf("sending to %s failed; to try again, use the same key: %w", *name, err)
		}
		return nil
	}
	return cmd
}

func produce(ctx context.Context, k *worker.Kafka, tenant, key, body string) error {
	if len(k.Topics) > 1 {
		return usage("send sends one message: give one --topic")
	}
	if err := k.CheckAccess(); err != nil {
		return usage("%w", err)
	}
	client, err := k.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	r := &kgo.Record{Topic: k.Topics[0], Value: []byte(body)}
	if key != "" {
		r.Key = []byte(key)
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: queue.DefaultKeyAttribute, Value: r.Key})
	}
	if tenant != "" {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: queue.DefaultTenantAttribute, Value: []byte(tenant)})
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
		return fmt.Errorf("sending to %s failed; check --brokers and that the topic exists, "+
			"and use the same key to try again: %w", r.Topic, err)
	}
	return nil
}

func keyedMessage(url, tenant, key, body string) *sqs.SendMessageInput {
	in := &sqs.SendMessageInput{
		QueueUrl: &url, MessageBody: &body, MessageAttributes: map[string]types.MessageAttributeValue{},
	}
	for name, value := range map[string]string{queue.DefaultKeyAttribute: key, queue.DefaultTenantAttribute: tenant} {
		if value != "" {
			in.MessageAttributes[name] = types.MessageAttributeValue{DataType: new("String"), StringValue: &value}
		}
	}
	if strings.HasSuffix(url, ".fifo") {
		in.MessageGroupId, in.MessageDeduplicationId = new(cmp.Or(key, "claimonce-send")), new(rand.Text())
	}
	return in
}
