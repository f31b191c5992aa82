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
	// Task returns a task with the settings that a worker needs to connect to the queue.
	Task() task.Task
	// Send enqueues r, using its charge ID as the idempotency key.
	Send(ctx context.Context, r task.Refund) error
	// Backlog returns the charge IDs of the queued messages, including those in flight, and of the dead letters.
	Backlog(ctx context.Context) (queued, deadLetters []string, err error)
	// NeedsAttention reports whether the contender has flagged a refund for an operator, and will not resolve it by
	// itself.
	NeedsAttention(ctx context.Context, charge string) (bool, error)
	Close()
}

// sqsQueue is a Queue backed by in-process emulations of SQS and DynamoDB.
type sqsQueue struct {
	*server.AWSBackend

	records store.Store // claimonce's store; finds no records when another contender is running
}

// OpenSQS creates a standard queue, a dead-letter queue, and a table. If visibility is 0, the queue uses the SQS
// default of 30 seconds.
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
		return fmt.Errorf("encoding the message body: %w", err)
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
