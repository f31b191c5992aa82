package doctor

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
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

	// The attributes that a sample and a path check check. Without KeyAttribute, the key may be anywhere.
	KeyAttribute, TenantAttribute, CreatedAtAttribute string

	Sample      bool          // also check some messages
	AsWorker    bool          // the credentials are the worker's, which needs more permissions than an operator
	PathCheck   time.Duration // if set, send a test message and wait this long for a worker
	PathCheckTo string        // where to send it; default the worker's queue or topic
}

// A checkup is one run of the doctor. It changes no record and deletes no message, so it is safe in production.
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
	if c.PathCheck == 0 {
		c.Skipped = append(c.Skipped, "whether a worker receives (--path-check 1m)")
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
	c.clock(engine.LedgerOf(cons.Ledger()).Rules().SkewMargin)
	c.records(ctx, cons.Ledger())
	if c.Sample && c.Worker.Queue == "" {
		for _, topic := range c.Worker.Kafka.Topics {
			c.sampleTopic(ctx, topic, cons.Ledger())
		}
	} else if c.Sample {
		c.sampleQueue(ctx, source, cons.Ledger())
	}
	if c.PathCheck > 0 {
		return c.checkPath(ctx)
	}
	return nil
}

// standIn returns the settings of a consumer that is checked like the worker, but never runs.
func (c *checkup) standIn(source queue.Source) consumer.Config {
	cfg := consumer.Config{Source: source, Store: c.Store, Ledger: c.Ledger, Logger: slog.New(slog.DiscardHandler)}
	nothing := consumer.Job(func(context.Context, any) error { return nil })
	if only := c.Worker.Scope().Operation; only != "" {
		cfg.Operation = only
		cfg.Handler = nothing
		cfg.Recovery = dedupe.AtMostOnce()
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
	clockSkew := c.Store.Describe().ClockSkew
	if clockSkew == nil {
		return
	}
	if ahead, known := clockSkew(); known {
		c.checked("this machine's clock")
		c.wrong(ahead.Abs() > margin,
			fmt.Sprintf("this machine's clock is off by %v, so a worker here would never take over", ahead),
			"set the clock, for example with NTP")
	}
}

// A Report is the result of [Run].
type Report struct {
	Findings         []Finding
	Checked, Skipped []string
}

// A Finding is a problem and its fix.
type Finding struct {
	Wrong bool   `json:"wrong"` // false for a mere note
	What  string `json:"what"`
	Fix   string `json:"fix,omitempty"`
}

func (c *checkup) checked(what string) { c.Checked = append(c.Checked, what) }

func (c *checkup) wrong(bad bool, what, fix string) {
	if bad {
		c.Findings = append(c.Findings, Finding{true, what, fix})
	}
}

func (c *checkup) note(odd bool, what, fix string) {
	if odd {
		c.Findings = append(c.Findings, Finding{false, what, fix})
	}
}

// errors adds one finding for each joined error.
func (c *checkup) errors(err error) {
	if err == nil {
		return
	}
	head := "" // the heading of the indented lines that follow
	listings := deniedListings(err)
	whole := err.Error()
	if rest, ok := strings.CutPrefix(whole, "consumer: "); ok {
		if name, err := strconv.QuotedPrefix(rest); err == nil {
			whole = strings.TrimPrefix(rest, name+": ")
		}
	}
	for line := range strings.SplitSeq(strings.ReplaceAll(whole, dedupe.ErrSetup.Error()+": ", ""), "\n") {
		text := strings.TrimSpace(line)
		cause := text
		if c.Worker.Queue != "" { // AWS errors with the same cause differ in their request ids.
			cause = text[strings.LastIndex(text, ": ")+1:]
		}
		tellsOf := func(call error) bool { return strings.Contains(text, call.Error()) }
		switch {
		case slices.ContainsFunc(listings, tellsOf): // Doctor repeats these calls, and then names the permission.
		case c.reported(cause): // Two calls can fail for the same cause.
		case strings.HasSuffix(text, ":"):
			head = text + " "
		case strings.HasPrefix(line, "\t"):
			c.wrong(true, head+text, "")
		default:
			c.wrong(text != "", text, "")
		}
	}
}

func (c *checkup) reported(text string) bool {
	return slices.ContainsFunc(c.Findings, func(f Finding) bool { return strings.HasSuffix(f.What, text) })
}
