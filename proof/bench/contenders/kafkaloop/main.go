// Command kafkaloop is the bare client, without deduplication. It runs partitions in parallel, each in order, and
// commits offsets after the handler.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/proof/bench/task"
)

func main() { task.Main(run) }

func run(ctx context.Context, t task.Task, meter *task.Meter) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(t.Brokers...), kgo.ConsumerGroup(t.Topic), kgo.ConsumeTopics(t.Topic),
		kgo.ConsumeStartOffset(kgo.NewOffset().AtStart()),
		kgo.AutoCommitMarks(), kgo.BlockRebalanceOnPoll(),
	)
	if err != nil {
		return fmt.Errorf("the client: %w", err)
	}
	defer client.Close()
	meter.Begin()
	for ctx.Err() == nil {
		fetches := client.PollRecords(ctx, 10_000)
		fetches.EachError(func(_ string, _ int32, err error) {
			if !errors.Is(err, context.Canceled) {
				fmt.Fprintln(os.Stderr, err)
			}
		})
		var partitions sync.WaitGroup
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			partitions.Go(func() {
				for _, r := range p.Records {
					if _, err := meter.HandleBody(r.Value); err != nil {
						fmt.Fprintln(os.Stderr, err)
					}
				}
			})
		})
		partitions.Wait()
		client.MarkCommitRecords(fetches.Records()...)
		client.AllowRebalance()
	}
	if err := client.CommitMarkedOffsets(context.WithoutCancel(ctx)); err != nil {
		return fmt.Errorf("the last commit: %w", err)
	}
	return nil
}
