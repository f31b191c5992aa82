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

// Config describes the worker deployment to check.
type Config struct {
	Worker         *queueflags.WorkerSettings
	Store          store.Store
	Table          string
	DynamoDB       *dynamodb.Client // nil if the store is not DynamoDB
	LambdaFunction string           // the name of the worker's Lambda function, if any
	Lambda         *lambda.Client

	Dedupe dedupe.Config // the worker's dedupe settings

	// CommandLine formats a claimonce command for the user to paste, including the flags that select the current table.
	CommandLine func(name string, args ...string) string

	// The names of the attributes to check in sampled messages. If KeyAttribute is empty, a missing key attribute is
	// not an error, because the worker may read the key from elsewhere.
	KeyAttribute, TenantAttribute, CreatedAtAttribute string

	SampleMessages bool // also check a sample of real messages
	AsWorker       bool // running with the worker's credentials, which need more permissions than an operator's
}

// A checker holds the state of one doctor run. It never modifies records or deletes messages, so it is safe to run in
// production.
type checker struct {
	Config
	Report
}

// Run implements "claimonce doctor", which checks a worker's queue, store and permissions for setup mistakes. It
// continues after finding a problem, so that one run reports them all. It returns an error only if ctx is done.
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
	// The error can be ignored, because sampled messages are redelivered even if Close fails.
	defer func() { _ = source.Close(context.WithoutCancel(ctx)) }()
	cons, err := consumer.New(c.stubConsumerConfig(source))
	if err != nil {
		c.addErrors(err)
		return
	}
	err = cons.Check(ctx)
	c.addErrors(cmp.Or(errors.Unwrap(err), err)) // The outer error adds only the stub consumer's name.
	if c.Worker.Queue == "" {
		c.checkKafka(ctx)
	}
	c.checkRetentionCoversSearchLag(source.Describe().Retention)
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

// stubConsumerConfig returns the configuration of a consumer that is never run. It lets doctor reuse the worker's
// startup checks without access to the worker's handler. The stub handler is a Job, so the checks require only what
// every worker needs. checkStore warns about the additional requirements of other handlers.
func (c *checker) stubConsumerConfig(source queue.Source) consumer.Config {
	cfg := consumer.Config{Source: source, Store: c.Store, Dedupe: c.Dedupe, Logger: slog.New(slog.DiscardHandler)}
	if c.KeyAttribute != "" { // The source must not unwrap a sampled message that has this attribute.
		cfg.Key = consumer.KeyAttribute(c.KeyAttribute)
	}
	noop := consumer.Job(func(context.Context, any) error { return nil })
	if name := c.Worker.Scope().Operation; name != "" { // The worker has a single operation, so it needs no routes.
		cfg.Operation = name
		cfg.Handler = noop
		cfg.Recovery = dedupe.AtLeastOnce()
		return cfg
	}
	for _, name := range c.Worker.Operations {
		route := consumer.Route{Operation: name, Handler: noop, Recovery: dedupe.AtLeastOnce()}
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

// checkClockSkew compares the local clock with the store's. Skew delays takeovers: a worker cannot tell which clock is
// wrong, so it takes over a dead worker's claim only after the lease has expired according to both.
func (c *checker) checkClockSkew(maxSkew time.Duration) {
	clockSkew := c.Store.Describe().ClockSkew
	if clockSkew == nil {
		return
	}
	if skew, known := clockSkew(); known {
		c.markChecked("this machine's clock")
		c.addErrorFindingIf(skew.Abs() > maxSkew,
			fmt.Sprintf("the clocks of this machine and the store differ by %v, which delays takeovers", skew.Abs()),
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
	IsError bool   `json:"is_error"` // false for a warning
	Problem string `json:"problem"`
	Fix     string `json:"fix,omitempty"`
}

func (c *checker) markChecked(name string) { c.Checked = append(c.Checked, name) }

func (c *checker) addErrorFindingIf(cond bool, problem, fix string) {
	if cond {
		c.Findings = append(c.Findings, Finding{true, problem, fix})
	}
}

func (c *checker) addWarningFindingIf(cond bool, problem, fix string) {
	if cond {
		c.Findings = append(c.Findings, Finding{false, problem, fix})
	}
}

// addErrors adds one finding for each line of an error, because [errors.Join] puts each error on its own line.
func (c *checker) addErrors(err error) {
	if err == nil {
		return
	}
	// Strip the ErrMisconfigured prefix, which is redundant in a report about configuration.
	text := strings.ReplaceAll(err.Error(), dedupe.ErrMisconfigured.Error()+": ", "")
	for _, problem := range splitProblems(text) {
		cause := problem
		if c.Worker.Queue != "" { // Compare root causes, because each AWS error has its own request ID.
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

func (r Report) hasFinding(text string) bool {
	return slices.ContainsFunc(r.Findings, func(f Finding) bool { return strings.HasSuffix(f.Problem, text) })
}
