package crash

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/tests/bench/server"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// A Queue holds the messages of one trial of the crash benchmark, in which one consumer program (the contender) is
// killed while it pays refunds. It is an interface because River keeps its jobs in PostgreSQL, not in SQS.
type Queue interface {
	// Task tells a worker where the queue is.
	Task() task.Task
	// Send adds a message whose idempotency key is the refund's charge.
	Send(ctx context.Context, r task.Refund) error
	// Backlog lists the charges of the messages that can still be delivered, even if a worker holds them now, and
	// those of the dead letters.
	Backlog(ctx context.Context) (queued, deadLetters []string, err error)
	// NeedsAttention reports whether the contender has flagged a refund for an operator, and will not resolve it by
	// itself.
	NeedsAttention(ctx context.Context, charge string) (bool, error)
	Close()
}

// sqsQueue is a queue and a DynamoDB table in this process.
type sqsQueue struct {
	*server.AWSBackend

	records store.Store // claimonce's; it has no records for the other contenders' keys
}

// OpenSQS returns a standard queue with a dead-letter queue, and a table. A visibility of 0 means SQS's 30 seconds.
func OpenSQS(ctx context.Context, visibility time.Duration) (Queue, error) {
	cloud, err := server.NewAWSBackend(ctx, server.Request{Visibility: visibility})
	if err != nil {
		return nil, err
	}
	t := cloud.Task()
	records, err := dynamo.New(dynamodb.NewFromConfig(t.AWSConfig()), t.Table, dynamo.Config{})
	if err != nil {
		cloud.Close()
		return nil, err
	}
	return sqsQueue{AWSBackend: cloud, records: records}, nil
}

func (q sqsQueue) Send(ctx context.Context, r task.Refund) error {
	body, err := json.Marshal(r)
	if err != nil {
		return fmt.Errorf("the body: %w", err)
	}
	return q.SendMessage(ctx, r.Charge, string(body))
}

func (q sqsQueue) Backlog(context.Context) (queued, deadLetters []string, err error) {
	queued, deadLetters = q.QueuedAndDeadKeys()
	return queued, deadLetters, nil
}

func (q sqsQueue) NeedsAttention(ctx context.Context, charge string) (bool, error) {
	rec, err := q.records.Load(ctx, store.Key{Operation: task.Operation, ID: charge})
	if err != nil {
		return false, err
	}
	return rec.State == store.StateUnknown && rec.Attention.Reasons != 0 && !rec.AwaitsLookup(), nil
}
