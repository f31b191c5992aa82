package queueflags

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/admin/sqsadmin"
)

// WorkerSettings hold the flags that describe a deployed worker. Commands such as redrive and doctor need them to find
// its queue and its records, because they cannot read its consumer.Config. The worker receives from SQS if Queue is
// set, and otherwise from Kafka.
type WorkerSettings struct {
	triage.OperationRouting

	Tenant          string
	Queue           string // a name or a URL
	DeadLetterQueue string // a queue or a topic
	SQS             *awssqs.Client
	Kafka           KafkaFlags
}

// Scope has the tenant, and the operation if there is only one.
func (s *WorkerSettings) Scope() triage.Scope {
	scope := triage.Scope{Tenant: s.Tenant}
	if len(s.Operations) == 1 {
		scope.Operation = s.Operations[0]
	}
	return scope
}

// HasBroker reports whether any flag names a queue, a topic or a broker.
func (s *WorkerSettings) HasBroker() bool {
	return s.Queue+s.DeadLetterQueue != "" || s.Kafka.IsSet()
}

// ErrTwoBrokers means that flags for SQS and for Kafka were mixed.
var ErrTwoBrokers = errors.New("--queue is for SQS, and --brokers, --topic and the flags for groups, TLS and SASL " +
	"are for Kafka: use one of them")

// Validate finds missing and contradictory flags. It makes no call.
func (s *WorkerSettings) Validate() error {
	routingErr := triage.CheckRouting(s.OperationRouting)
	switch {
	case len(s.Operations) == 0:
		return errors.New("set --operation to the Operation in the worker's consumer.Config, or of one of its Routes")
	case routingErr != nil:
		return fmt.Errorf("--type and --default-operation must fit --operation: %w", routingErr)
	case s.Queue == "" && len(s.Kafka.Topics) == 0:
		return errors.New("set --queue for SQS, or --brokers, --topic and --dead-letters for Kafka")
	case s.Queue == "":
		return s.Kafka.Validate(s.DeadLetterQueue)
	case s.Kafka.IsSet():
		return ErrTwoBrokers
	}
	return nil
}

// OpenQueue finds the worker's queue or topic and its dead letters. It leaves nothing to close.
func (s *WorkerSettings) OpenQueue(ctx context.Context, logger *slog.Logger) (admin.Queue, error) {
	if s.Queue == "" {
		return s.kafkaQueue(logger), nil
	}
	return s.sqsQueue(ctx)
}

// ErrNoDeadLetterQueue means that neither the queue nor a flag names a dead-letter queue.
var ErrNoDeadLetterQueue = errors.New("the queue has no redrive policy: name its dead-letter queue with --dead-letters")

// SQSConfig returns the queue's URL and its source's configuration.
func (s *WorkerSettings) SQSConfig(ctx context.Context) (url string, cfg sqs.Config, err error) {
	cfg = sqs.Config{WaitTime: 2 * time.Second, Envelope: sqs.SNS} // A guess, in order to find the key inside.
	if url, err = s.QueueURL(ctx, s.Queue); err == nil && s.DeadLetterQueue != "" {
		cfg.DeadLetterURL, err = s.QueueURL(ctx, s.DeadLetterQueue)
	}
	return url, cfg, err
}

func (s *WorkerSettings) sqsQueue(ctx context.Context) (admin.Queue, error) {
	url, cfg, err := s.SQSConfig(ctx)
	if err != nil {
		return nil, err
	}
	source, err := sqs.New(s.SQS, url, cfg)
	if err != nil {
		return nil, err
	}
	defer func() { _ = source.Close(ctx) }() // It holds no messages.
	if cfg.DeadLetterURL == "" {
		cfg.DeadLetterURL, err = source.DeadLetterURL(ctx)
		if err != nil || cfg.DeadLetterURL == "" {
			return nil, cmp.Or(err, ErrNoDeadLetterQueue)
		}
	}
	return sqsadmin.Queue{Client: s.SQS, URL: url, DeadLetterURL: cfg.DeadLetterURL}, nil
}

// QueueURL looks up a queue's name. It returns a URL unchanged.
func (s *WorkerSettings) QueueURL(ctx context.Context, name string) (string, error) {
	if strings.Contains(name, "://") {
		return name, nil
	}
	out, err := s.SQS.GetQueueUrl(ctx, &awssqs.GetQueueUrlInput{QueueName: &name})
	if err != nil {
		return "", s.WrapQueueError(name, err)
	}
	return *out.QueueUrl, nil
}

// WrapQueueError tells an unreachable server from an unknown queue, because their fixes differ.
func (s *WorkerSettings) WrapQueueError(name string, err error) error {
	api, responded := errors.AsType[smithy.APIError](err)
	at := "in region " + s.SQS.Options().Region
	if url := s.SQS.Options().BaseEndpoint; url != nil {
		at = "at " + *url
	}
	switch {
	case !responded:
		return fmt.Errorf("SQS %s is unreachable; check the network, and AWS_ENDPOINT_URL if it is set: %w", at, err)
	case strings.Contains(api.ErrorCode(), "NonExistentQueue"), strings.Contains(api.ErrorCode(), "QueueDoesNotExist"):
		return fmt.Errorf("there is no queue %s %s, or these credentials may not see it; "+
			"check name, region and account: %w", name, at, err)
	}
	return fmt.Errorf("SQS %s rejected a call for the queue %s; "+
		"check credentials, and that they allow sqs:GetQueueUrl and sqs:GetQueueAttributes: %w", at, name, err)
}
