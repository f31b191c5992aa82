package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/ops/operator"
)

// Settings describe a worker. It receives from SQS if Queue is set, and otherwise from Kafka.
type Settings struct {
	operator.Routing

	Tenant      string
	Queue       string // a name or a URL
	DeadLetters string // a queue or a topic
	SQS         *awssqs.Client
	Kafka       Kafka
}

// Scope has the tenant, and the operation if there is only one.
func (s *Settings) Scope() operator.Scope {
	scope := operator.Scope{Tenant: s.Tenant}
	if len(s.Operations) == 1 {
		scope.Operation = s.Operations[0]
	}
	return scope
}

// HasBroker reports whether any flag names a queue, a topic or a broker.
func (s *Settings) HasBroker() bool {
	return s.Queue+s.DeadLetters != "" || len(s.Kafka.Topics) > 0 || len(s.Kafka.Brokers) > 0
}

// Check finds missing and contradictory flags. It makes no call.
func (s *Settings) Check() error {
	routing := s.Routing
	switch {
	case len(s.Operations) == 0:
		return errors.New("set --operation to the Operation in the worker's consumer.Config, or of one of its Routes")
	case routing.Validate() != nil:
		return fmt.Errorf("--type and --untyped must fit --operation: %w", routing.Validate())
	case s.Queue == "" && len(s.Kafka.Topics) == 0:
		return errors.New("set --queue for SQS, or --brokers, --topic and --dead-letters for Kafka")
	case s.Queue == "":
		return s.Kafka.Check(s.DeadLetters)
	case len(s.Kafka.Topics) > 0 || len(s.Kafka.Brokers) > 0 || len(s.Kafka.Renamed) > 0:
		return errors.New("--queue is for SQS, and --brokers and --topic are for Kafka: use one of them")
	}
	return nil
}

// OpenQueue finds the worker's queue or topic and its dead letters. It leaves nothing to close.
func (s *Settings) OpenQueue(ctx context.Context, logger *slog.Logger) (operator.Queue, error) {
	if s.Queue == "" {
		return s.kafkaQueue(logger), nil
	}
	return s.sqsQueue(ctx)
}
