package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/lambda"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Config says what to check.
type Config struct {
	Worker         *queueflags.WorkerSettings
	Store          store.Store
	Table          string
	DynamoDB       *dynamodb.Client // nil if the store is not DynamoDB
	LambdaFunction string           // the name of the worker's function on Lambda, if any
	Lambda         *lambda.Client

	Dedupe dedupe.Config // the worker's

	// CommandLine returns a command to paste, with the flags that chose the table.
	CommandLine func(name string, args ...string) string

	// The attributes that the sample checks. Without KeyAttribute, the key may be anywhere.
	KeyAttribute, TenantAttribute, CreatedAtAttribute string

	SampleMessages bool // also check some messages
	AsWorker       bool // the credentials are the worker's, which needs more permissions than an operator
}

// A checker is one run of the doctor. It changes no record and deletes no message, so it is safe in production.
type checker struct {
	Config
	Report
}

// Run implements "claimonce doctor": it checks a worker's queue, store and permissions for mistakes in their setup. It
// carries on after a problem, so that one run reports them all. An error means that it could not finish.
func Run(ctx context.Context, cfg Config) (Report, error) {
	c := &checker{Config: cfg}
	c.run(ctx)
	if !c.SampleMessages {
		c.Skipped = append(c.Skipped, "messages (--sample)")
	}
	if !c.AsWorker && c.Worker.Queue != "" {
		c.Skipped = append(c.Skipped, "whether a worker may delete messages and send dead letters (--as-worker)")
	}
	return c.Report, context.Cause(ctx)
}

func (c *checker) run(ctx context.Context) {
	source, err := c.openSource(ctx)
	if err != nil {
		c.addErrors(err)
		return
	}
	defer func() { _ = source.Close(context.WithoutCancel(ctx)) }() // Sampled messages return anyway.
	cons, err := consumer.New(c.stubConsumerConfig(source))
	if err != nil {
		c.addErrors(err)
		return
	}
	err = cons.Check(ctx)
	c.addErrors(cmp.Or(errors.Unwrap(err), err)) // The outer error only names the stub consumer.
	if c.Worker.Queue == "" {
		c.checkKafka(ctx)
	}
	c.checkClockSkew(engine.FromClient(cons.Dedupe()).Rules().MaxClockSkew)
	c.checkStore(ctx, cons.Dedupe())
	if c.SampleMessages && c.Worker.Queue == "" {
		for _, topic := range c.Worker.Kafka.Topics {
			c.sampleTopic(ctx, topic, cons.Dedupe())
		}
	} else if c.SampleMessages {
		c.sampleQueue(ctx, source, cons.Dedupe())
	}
}

// stubConsumerConfig returns the settings of a consumer that never runs. It lets the doctor reuse the worker's own
// startup checks, without having the worker's handler. It is a job, so those checks demand only what every worker
// needs. checkStore notes what other handlers would lack.
func (c *checker) stubConsumerConfig(source queue.Source) consumer.Config {
	cfg := consumer.Config{Source: source, Store: c.Store, Dedupe: c.Dedupe, Logger: slog.New(slog.DiscardHandler)}
	if c.KeyAttribute != "" { // The source must not unwrap a sampled message that has this attribute.
		cfg.Key = consumer.KeyAttribute(c.KeyAttribute)
	}
	nothing := consumer.Job(func(context.Context, any) error { return nil })
	if only := c.Worker.Scope().Operation; only != "" { // The worker has a single operation, so it needs no routes.
		cfg.Operation = only
		cfg.Handler = nothing
		cfg.Recovery = dedupe.AtLeastOnce()
		return cfg
	}
	for _, name := range c.Worker.Operations {
		route := consumer.Route{Operation: name, Handler: nothing, Recovery: dedupe.AtLeastOnce()}
		cfg.Routes = append(cfg.Routes, route)
	}
	return cfg
}

// openSource opens the worker's source. On SQS it also checks the queues.
func (c *checker) openSource(ctx context.Context) (queue.Source, error) {
	if c.Worker.Queue == "" {
		return c.openTopic(), nil
	}
	url, cfg, err := c.Worker.SQSConfig(ctx)
	if err != nil {
		return nil, err
	}
	source, err := sqs.New(c.Worker.SQS, url, cfg)
	if err == nil {
		c.checkQueues(ctx, url, source)
	}
	return source, err
}

// checkClockSkew compares this machine's clock with the store's. A worker cannot tell which of them is wrong, so it
// takes over a dead worker's claim only when that has expired by both.
func (c *checker) checkClockSkew(margin time.Duration) {
	clockSkew := c.Store.Describe().ClockSkew
	if clockSkew == nil {
		return
	}
	if ahead, known := clockSkew(); known {
		c.markChecked("this machine's clock")
		c.addErrorFindingIf(ahead.Abs() > margin,
			fmt.Sprintf("the clocks of this machine and the store differ by %v, which delays takeovers", ahead.Abs()),
			"synchronize both clocks, for example with NTP")
	}
}

// A Report is the result of [Run].
type Report struct {
	Findings         []Finding
	Checked, Skipped []string
}

// A Finding is a problem and its fix.
type Finding struct {
	IsError bool   `json:"is_error"` // false for a mere note
	Problem string `json:"problem"`
	Fix     string `json:"fix,omitempty"`
}

func (c *checker) markChecked(what string) { c.Checked = append(c.Checked, what) }

func (c *checker) addErrorFindingIf(found bool, problem, fix string) {
	if found {
		c.Findings = append(c.Findings, Finding{true, problem, fix})
	}
}

func (c *checker) addWarningFindingIf(found bool, problem, fix string) {
	if found {
		c.Findings = append(c.Findings, Finding{false, problem, fix})
	}
}

// addErrors adds one finding for each line of an error, because [errors.Join] puts each error on its own line.
func (c *checker) addErrors(err error) {
	if err == nil {
		return
	}
	// Every finding is about the configuration, so none needs to say so.
	whole := strings.ReplaceAll(err.Error(), dedupe.ErrMisconfigured.Error()+": ", "")
	for _, problem := range splitProblems(whole) {
		cause := problem
		if c.Worker.Queue != "" { // AWS errors with the same cause differ in their request ids.
			cause = cmp.Or(rootCauseOf(problem, err), problem)
		}
		c.addErrorFindingIf(problem != "" && !c.hasFinding(cause), problem, "")
	}
}

// splitProblems splits text into lines. The heading of an indented list is repeated before each of its items.
func splitProblems(text string) (problems []string) {
	heading, lines := "", strings.Split(text, "\n")
	for i, line := range lines {
		switch trimmed := strings.TrimSpace(line); {
		case strings.HasPrefix(line, "\t"):
			problems = append(problems, heading+trimmed)
		case i+1 < len(lines) && strings.HasPrefix(lines[i+1], "\t"):
			heading = trimmed + " "
		default:
			problems = append(problems, trimmed)
		}
	}
	return problems
}

// rootCauseOf returns the text of the innermost error in err's tree that problem ends with, or "" if there is none.
func rootCauseOf(problem string, err error) string {
	wrapped := []error{errors.Unwrap(err)}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		wrapped = joined.Unwrap()
	}
	for _, inner := range wrapped {
		if inner == nil {
			continue
		}
		if cause := rootCauseOf(problem, inner); cause != "" {
			return cause
		}
	}
	if strings.HasSuffix(problem, err.Error()) {
		return err.Error()
	}
	return ""
}

func (c *checker) hasFinding(text string) bool {
	return slices.ContainsFunc(c.Findings, func(f Finding) bool { return strings.HasSuffix(f.Problem, text) })
}
