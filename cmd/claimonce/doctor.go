package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// A finding is a problem and its fix.
type finding struct {
	Wrong bool   `json:"wrong"` // false for a mere note
	What  string `json:"what"`
	Fix   string `json:"fix,omitempty"`
}

// A checkup is what the doctor is asked about, and what it finds.
type checkup struct {
	broker broker
	rules  rules
	ledger dedupe.Config
	table  string
	sample bool
	// asWorker means that the credentials are the worker's. An operator needs fewer permissions.
	asWorker bool

	probeFor span
	probeTo  string

	found  []finding
	looked []string // the things that were checked
}

func (c *checkup) wrong(bad bool, what, fix string) {
	if bad {
		c.found = append(c.found, finding{true, what, fix})
	}
}

func (c *checkup) note(odd bool, what, fix string) {
	if odd {
		c.found = append(c.found, finding{false, what, fix})
	}
}

func (a *app) doctor() *cobra.Command {
	c := &checkup{}
	var lease, renew, skew span
	cmd := &cobra.Command{
		Use: "doctor", Short: "Find mistakes in queue, table and worker settings", Args: noKey,
		Long: `doctor compares your worker's settings with the queue or topic, its dead letters, the table and this
machine's clock. It names each problem and its fix. It changes nothing, and exits with 1 if
something is wrong.

To check the worker's permissions, use its credentials, --as-worker and the queue's URL instead of
its name. doctor then makes calls that can never succeed, and looks at why they are refused. This
proves that a permission is missing. Only --sample and --probe prove that messages can be received.

--sample checks the keys of up to ten messages. On SQS it receives them and hands them back at once,
which raises their receive count. On Kafka it reads the latest records without a consumer group.

--probe sends one message and waits for a running worker to report whether key, tenant and time
arrived. No handler runs for it. Use it if a bridge or a topic on the way might strip attributes.`,
		Example: `  claimonce doctor --operation refund --queue refunds
  claimonce doctor -o refund --queue refunds --window 15d --lease 2m --attempts 10 --sample
  claimonce doctor -o refund --queue refunds --probe 1m --probe-to orders
  claimonce doctor -o refund --queue https://sqs.eu-west-1.amazonaws.com/123456789012/refunds --as-worker
  claimonce doctor -o refund --brokers localhost:9092 --topic refunds --dead-letters refunds.dead`,
	}
	c.broker.flags(cmd)
	c.rules.flags(a, cmd)
	f := cmd.Flags()
	f.Var(&lease, "lease", "the worker's Ledger.Lease, if it is set")
	f.Var(&renew, "renew-every", "the worker's Ledger.RenewEvery, if it is set")
	f.Var(&skew, "skew-margin", "the worker's Ledger.SkewMargin, if it is set")
	f.IntVar(&c.ledger.AttemptBound, "attempts", 0, "the worker's Ledger.AttemptBound, if it is set")
	f.BoolVar(&c.sample, "sample", false, "look at some messages, too")
	f.BoolVar(&c.asWorker, "as-worker", false, "these are the worker's credentials: check its SQS permissions too")
	f.Var(&c.probeFor, "probe", "send one message over the real path, and wait this long for a worker's answer")
	f.StringVar(&c.probeTo, "probe-to", "",
		"`name` of the queue or topic that producers send to, if the path begins elsewhere")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if c.rules.scope.operation == "" {
			return usage("name the operation with --operation, as the consumer has it")
		}
		if err := c.broker.check(); err != nil {
			return err
		}
		c.ledger.Lease, c.ledger.RenewEvery = time.Duration(lease), time.Duration(renew)
		c.ledger.SkewMargin = time.Duration(skew)
		c.table = a.table
		if err := a.examine(cmd.Context(), c); err != nil {
			return err
		}
		return a.diagnosis(c)
	}
	return cmd
}

// examine carries on after a problem, so that one run reports them all.
func (a *app) examine(ctx context.Context, c *checkup) error {
	home, err := a.home(ctx, c)
	if err != nil || home == nil {
		return err
	}
	defer func() { _ = home.Close(context.WithoutCancel(ctx)) }() // it only looked
	store, err := a.store(ctx)
	if err != nil {
		return err
	}
	worker, err := c.rules.with(home, store, c.ledger)
	if err != nil {
		c.errors(err)
		return nil
	}
	c.errors(worker.Check(ctx))
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	c.clock(store.ClockSkew())
	cfg, err := a.aws(ctx, "DYNAMODB")
	if err != nil {
		return err
	}
	c.records(ctx, dynamodb.NewFromConfig(cfg), store, worker.Ledger())
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if c.sample {
		if err := a.lookAtMessages(ctx, c, home, worker); err != nil {
			return err
		}
	}
	if c.probeFor > 0 {
		return c.probe(ctx, a, store)
	}
	return nil
}

// home opens the worker's source. If there is none, it adds a finding and returns nil.
func (a *app) home(ctx context.Context, c *checkup) (queue.Source, error) {
	if c.broker.queue == "" {
		opts, err := c.broker.kafka.access(a.env("CLAIMONCE_KAFKA_PASSWORD"))
		if err != nil {
			return nil, err
		}
		k := c.broker.kafka
		c.saw("the topic " + k.topic + " and its dead letters")
		return kafka.New(kafka.Config{
			Brokers: k.brokers, Group: "claimonce-doctor", Topics: []string{k.topic}, DeadLetter: c.broker.dead,
			Options: append(opts, a.kafka...),
		})
	}
	cfg, err := a.aws(ctx, "SQS")
	if err != nil {
		return nil, err
	}
	client := awssqs.NewFromConfig(cfg)
	url, err := queueURL(ctx, client, c.broker.queue)
	if err != nil {
		c.wrong(true, err.Error(), "")
		return nil, ctx.Err()
	}
	settings := sqs.Config{WaitTime: 2 * time.Second, CloseWait: 2 * time.Second}
	if c.broker.dead != "" {
		if settings.DeadLetterURL, err = queueURL(ctx, client, c.broker.dead); err != nil {
			c.wrong(true, err.Error(), "")
			return nil, ctx.Err()
		}
	}
	if c.broker.sns {
		settings.Envelope = sqs.SNS
	}
	home, err := sqs.New(client, url, settings)
	if err != nil {
		c.errors(err)
		return nil, nil //nolint:nilnil // said above
	}
	return home, c.queues(ctx, client, url, home)
}

// errors makes a finding of each of several errors that were joined.
func (c *checkup) errors(err error) {
	if err == nil {
		return
	}
	head := "" // of a list whose lines follow
	whole := strings.TrimPrefix(err.Error(), fmt.Sprintf("consumer: %q: ", c.rules.scope.operation))
	for line := range strings.SplitSeq(strings.ReplaceAll(whole, dedupe.ErrSetup.Error()+": ", ""), "\n") {
		text := strings.TrimSpace(line)
		cause := text
		if c.broker.queue != "" { // AWS numbers its answers; Kafka names a topic, and two can be missing
			cause = text[strings.LastIndex(text, ": ")+1:]
		}
		switch {
		case c.said(cause): // two questions can fail for one cause
		case strings.HasSuffix(text, ":"):
			head = text + " "
		case strings.HasPrefix(line, "\t"):
			c.wrong(true, head+text, "")
		default:
			c.wrong(text != "", text, "")
		}
	}
}

func (c *checkup) said(text string) bool {
	return slices.ContainsFunc(c.found, func(f finding) bool { return strings.HasSuffix(f.What, text) })
}

func (c *checkup) clock(ahead time.Duration, known bool) {
	if known {
		c.saw("this machine's clock")
	}
	margin := c.ledger.SkewMargin
	if margin == 0 {
		margin = 5 * time.Second
	}
	c.wrong(known && ahead.Abs() > margin,
		fmt.Sprintf("this machine's clock is off by %v: a worker here would take nothing over", ahead),
		"set the clock, by NTP for example")
}

func (a *app) diagnosis(c *checkup) error {
	wrong := 0
	for _, f := range c.found {
		word := "note: "
		if f.Wrong {
			word = "WRONG:"
			wrong++
		}
		if a.asJSON {
			if err := a.print(f); err != nil {
				return err
			}
			continue
		}
		fmt.Fprintln(a.out, word, harmless(f.What))
		if f.Fix != "" {
			fmt.Fprintln(a.out, "       →", harmless(f.Fix))
		}
	}
	if wrong > 0 {
		return errors.New("something is wrong: see above")
	}
	if !a.asJSON {
		fmt.Fprintln(a.out, "checks passed:", strings.Join(c.looked, ", "))
		if open := c.unseen(); open != "" {
			fmt.Fprintln(a.out, "optional checks not run:", open)
		}
	}
	return nil
}
