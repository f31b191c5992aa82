package main

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/localstack/localtest"
)

func TestRepeatedEventShipsOnce(t *testing.T) {
	// Without an endpoint, localtest starts its own servers. Delete this loop to test on LocalStack.
	for _, name := range []string{"AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_SQS", "AWS_ENDPOINT_URL_DYNAMODB"} {
		t.Setenv(name, "")
	}
	stack := localtest.New(t)
	for _, id := range []string{"first", "repeat"} {
		stack.Send(consumertest.Message("", `{"version":"0","id":"`+id+`","source":"shop","detail-type":"Paid",
			"detail":{"order_id":"17","address":"1 Main St"}}`))
	}
	var runs atomic.Int64
	cfg := config(stack.QueueURL)
	cfg.Handler = consumer.Job(func(ctx context.Context, o Order) error { runs.Add(1); return ship(ctx, o) })
	stack.Run(cfg)
	if dead := stack.DeadLetters(); runs.Load() != 1 || len(dead) != 0 {
		t.Errorf("got %d runs and %d dead letters, want 1 and 0", runs.Load(), len(dead))
	}
}
