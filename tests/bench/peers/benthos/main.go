// Command benthos runs the core of Benthos (Redpanda Connect) with its dedupe processor and a DynamoDB cache. It
// implements its own input and cache because Benthos's AWS plugins are in a separate module under a different license.
package main

import (
	"context"
	"fmt"
	"time"

	_ "github.com/redpanda-data/benthos/v4/public/components/pure" // the dedupe processor
	"github.com/redpanda-data/benthos/v4/public/service"

	"github.com/claimonce/claimonce/tests/bench/byhand"
	"github.com/claimonce/claimonce/tests/bench/task"
)

func main() { task.Main(run) }

// config follows the example in the processor's documentation, except that drop_on_err is off. Otherwise a brief cache
// failure would lose messages.
const config = `
input:
  refunds: {}
pipeline:
  threads: %d
  processors:
    - dedupe:
        cache: operations
        key: ${! meta("` + task.KeyAttribute + `") }
        drop_on_err: false
    - refund: {}
output:
  %s
cache_resources:
  - label: operations
    %s
logger:
  level: ERROR
`

// Cache configurations: our DynamoDB cache, and the in-memory cache from the dedupe processor's documentation.
const (
	tableCache  = "operations: {}"
	memoryCache = "memory: {default_ttl: 60s}"
)

// Output configurations. Rejecting a failed message helps only if the cache has leases, because the other caches report
// its redelivery as a duplicate.
const (
	ackAll       = "drop: {}"
	rejectFailed = "reject_errored: {drop: {}}"
)

// streamConfig returns the configuration for the task's variant.
func streamConfig(t task.Task) string {
	switch t.Variant {
	case task.KeysInMemory:
		return fmt.Sprintf(config, t.Workers, ackAll, memoryCache)
	case task.HandWrittenCompletion:
		return fmt.Sprintf(config, t.Workers, rejectFailed, tableCache)
	}
	return fmt.Sprintf(config, t.Workers, ackAll, tableCache)
}

func run(ctx context.Context, t task.Task, meter *task.RunMeter) error {
	cfg := t.AWSConfig()
	table := &dynamoDedupeCache{
		table: byhand.OpenTable(cfg, t.Table), completes: t.Variant == task.HandWrittenCompletion,
	}
	env, none := service.NewEnvironment(), service.NewConfigSpec()
	err := env.RegisterInput("refunds", none, func(*service.ParsedConfig, *service.Resources) (service.Input, error) {
		input := &sqsInput{queue: byhand.OpenQueue(cfg, t.QueueURL)}
		if table.completes {
			return input, nil // SQS redelivers a rejected message.
		}
		return service.AutoRetryNacks(input), nil
	})
	if err != nil {
		return fmt.Errorf("registering the input: %w", err)
	}
	err = env.RegisterCache("operations", none, func(*service.ParsedConfig, *service.Resources) (service.Cache, error) {
		return table, nil
	})
	if err != nil {
		return fmt.Errorf("registering the cache: %w", err)
	}
	newHandler := func(*service.ParsedConfig, *service.Resources) (service.Processor, error) {
		return &handlerProcessor{meter, table}, nil
	}
	err = env.RegisterProcessor("refund", none, newHandler)
	if err != nil {
		return fmt.Errorf("registering the handler: %w", err)
	}
	builder := env.NewStreamBuilder()
	if err := builder.SetYAML(streamConfig(t)); err != nil {
		return fmt.Errorf("parsing the configuration: %w", err)
	}
	stream, err := builder.Build()
	if err != nil {
		return fmt.Errorf("building the stream: %w", err)
	}
	meter.StartMeasuring()
	ended := make(chan error, 1)
	go func() { ended <- stream.Run(context.WithoutCancel(ctx)) }()
	select {
	case err := <-ended:
		return fmt.Errorf("the stream stopped unexpectedly: %w", err)
	case <-ctx.Done():
	}
	if err := stream.StopWithin(30 * time.Second); err != nil {
		return fmt.Errorf("stopping the stream: %w", err)
	}
	return nil
}
