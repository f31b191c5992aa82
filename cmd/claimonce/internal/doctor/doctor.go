package doctor

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/lambda"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Config says what to check.
type Config struct {
	Worker   *worker.Settings
	Store    store.Store
	Table    string
	DynamoDB *dynamodb.Client // nil if the store is not DynamoDB
	Function string           // the name of the worker's function on Lambda, if any
	Lambda   *lambda.Client

	Ledger dedupe.Config // the worker's

	// The attributes that a sample and a probe check. Without KeyAttribute, the key may be anywhere.
	KeyAttribute, TenantAttribute, CreatedAtAttribute string

	Sample   bool          // also check some messages
	AsWorker bool          // the credentials are the worker's, which needs more permissions than an operator
	Probe    time.Duration // if set, send a test message and wait this long for a worker
	ProbeTo  string        // where to send it; default the worker's queue or topic
}

type checkup struct {
	Config
	Report
}

// Run carries on after a problem, so that one run reports them all. An error means that it could not finish.
func Run(ctx context.Context, cfg Config) (Report, error) {
	c := &checkup{Config: cfg}
	err := c.run(ctx)
	if !c.Sample {
		c.Skipped = append(c.Skipped, "messages (--sample)")
	}
	if !c.AsWorker && c.Worker.Queue != "" {
		c.Skipped = append(c.Skipped, "whether a worker may delete messages and send dead letters (--as-worker)")
	}
	if c.Probe == 0 {
		c.Skipped = append(c.Skipped, "whether a worker receives (--probe 1m)")
	}
	return c.Report, cmp.Or(context.Cause(ctx), err)
}

func (c *checkup) run(ctx context.Context) error {
	source, err := c.source(ctx)
	if err != nil {
		c.errors(err)
		return nil
	}
	defer func() { _ = source.Close(context.WithoutCancel(ctx)) }() // Sampled messages return anyway.
	cons, err := consumer.New(c.standIn(source))
	if err != nil {
		c.errors(err)
		return nil
	}
	c.errors(cons.Check(ctx))
	c.clock((*engine.Ledger)(cons.Ledger()).Rules().SkewMargin)
	c.records(ctx, cons.Ledger())
	if c.Sample && c.Worker.Queue == "" {
		for _, topic := range c.Worker.Kafka.Topics {
			c.sampleTopic(ctx, topic, cons.Ledger())
		}
	} else if c.Sample {
		c.sampleQueue(ctx, source, cons.Ledger())
	}
	if c.Probe > 0 {
		return c.probe(ctx)
	}
	return nil
}

// standIn returns the settings of a consumer that is checked like the worker, but never runs.
func (c *checkup) standIn(source queue.Source) consumer.Config {
	cfg := consumer.Config{Source: source, Store: c.Store, Ledger: c.Ledger, Logger: slog.New(slog.DiscardHandler)}
	nothing := consumer.Job(func(context.Context, any) error { return nil })
	if only := c.Worker.Scope().Operation; only != "" {
		cfg.Operation, cfg.Handler, cfg.Recovery = only, nothing, dedupe.AtMostOnce()
		return cfg
	}
	for _, name := range c.Worker.Operations {
		route := consumer.Route{Operation: name, Handler: nothing, Recovery: dedupe.AtMostOnce()}
		cfg.Routes = append(cfg.Routes, route)
	}
	return cfg
}

// source opens the worker's source. On SQS it also checks the queues.
func (c *checkup) source(ctx context.Context) (queue.Source, error) {
	if c.Worker.Queue == "" {
		for _, topic := range c.Worker.Kafka.Topics {
			c.checked("the topic " + topic + " and its dead letters")
		}
		return kafka.Topic(c.Worker.Kafka.Topics[0], c.Worker.KafkaConfig("claimonce-doctor")), nil
	}
	url, cfg, err := c.Worker.SQSConfig(ctx)
	if err != nil {
		return nil, err
	}
	source, err := sqs.New(c.Worker.SQS, url, cfg)
	if err == nil {
		c.queues(ctx, url, source)
	}
	return source, err
}

func (c *checkup) clock(margin time.Duration) {
	meter, ok := c.Store.(store.SkewMeter)
	if !ok {
		return
	}
	if ahead, known := meter.ClockSkew(); known {
		c.checked("this machine's clock")
		c.wrong(ahead.Abs() > margin,
			fmt.Sprintf("this machine's clock is off by %v, so a worker here would never take over", ahead),
			"set the clock, for example with NTP")
	}
}
