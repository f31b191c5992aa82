// Command plainloop is an SQS consumer without deduplication. It receives a message, runs the handler, and deletes the
// message.
package main

import (
	"context"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/tests/bench/byhand"
	"github.com/claimonce/claimonce/tests/bench/task"
)

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, meter *task.RunMeter) error {
	queue := byhand.OpenQueue(t.AWSConfig(), t.QueueURL)
	defer queue.Close()
	meter.StartMeasuring()
	byhand.RunConsumerLoop(ctx, t.Workers, queue.Receive, func(ctx context.Context, m types.Message) error {
		_, err := meter.HandleBody([]byte(*m.Body))
		if t.Limits.RetriesEarly(err) {
			return queue.RetryEarly(ctx, m)
		}
		if err != nil {
			return err
		}
		queue.Delete(m)
		return nil
	})
	return nil
}
