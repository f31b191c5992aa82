package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/tests/bench/contest"
	"github.com/claimonce/claimonce/tests/bench/report"
)

// A compareCommand holds the flags for the compare subcommand.
type compareCommand struct {
	rounds, messages, records, workers int
	latency, receives                  time.Duration
	only, brokers, out, profiles       string
}

// runCompareCommand benchmarks the contenders, which are consumers written with claimonce, by hand, or with other
// libraries. It measures five things in sequence: payments duplicated or lost in crashes, the same with a slow
// provider and in an outage, CPU and calls per message, and load on PostgreSQL. Each part updates only its own section
// of the published results.
func runCompareCommand(ctx context.Context, args []string) error {
	var c compareCommand
	if err := c.parseFlags(args); err != nil {
		return err
	}
	contenders := c.contenders()
	withCrashes, withPostgres := c.isPartSelected("crashes"), c.isPartSelected("PostgreSQL")
	withSlow, withOutage := c.isPartSelected("slow"), c.isPartSelected("outage")
	if len(contenders) == 0 && !withCrashes && !withSlow && !withOutage && !withPostgres {
		return fmt.Errorf("no contender or part matches %q", c.only)
	}
	var errs []error
	if withCrashes {
		errs = append(errs, runComparisonProgram(ctx, "./peers/crashes", "-out", c.out))
	}
	if withSlow {
		errs = append(errs, runComparisonProgram(ctx, "./peers/crashes", "-slow", "-out", c.out))
	}
	if withOutage {
		errs = append(errs, runComparisonProgram(ctx, "./peers/crashes", "-outage", "-out", c.out))
	}
	if len(contenders) > 0 {
		errs = append(errs, c.measureCosts(ctx, contenders))
	}
	if withPostgres {
		errs = append(errs, runComparisonProgram(ctx, "./peers/postgres", "-messages", strconv.Itoa(c.messages), "-out",
			c.out))
	}
	return errors.Join(errs...)
}

func (c *compareCommand) parseFlags(args []string) error {
	flags := flag.NewFlagSet("compare", flag.ContinueOnError)
	flags.IntVar(&c.rounds, "rounds", 5, "number of runs per contender; medians are reported")
	flags.IntVar(&c.messages, "messages", 10_000, "messages per run with DynamoDB or PostgreSQL")
	flags.IntVar(&c.records, "records", 100_000, "messages per run over Kafka with records in memory")
	flags.IntVar(&c.workers, "workers", 64, "number of concurrent handlers")
	flags.DurationVar(&c.latency, "latency", 0, "delay added to each DynamoDB and SQS call")
	flags.DurationVar(&c.receives, "receives", 0, "delay added to each ReceiveMessage; default: the same as -latency")
	flags.StringVar(&c.only, "only", "", "comma-separated parts (crashes, slow, outage, sqs, kafka, dynamodb, "+
		`postgres) or contenders ("sqs claimonce") to run`)
	flags.StringVar(&c.brokers, "brokers", os.Getenv("CLAIMONCE_KAFKA_BROKERS"),
		"comma-separated Apache Kafka brokers (host:port); default: a fake broker in the server process")
	flags.StringVar(&c.out, "out", "", "publish the results in this repository; default: only print the tables")
	flags.StringVar(&c.profiles, "profiles", "",
		"directory in which to write each contender's CPU profile; profiling adds a small overhead")
	return flags.Parse(args)
}

// isPartSelected reports whether the -only flag selects part, one of the benchmarks that run as separate programs.
func (c *compareCommand) isPartSelected(part string) bool {
	return len(contest.FilterContenders([]contest.Contender{{Transport: part}}, c.only)) > 0
}

// contenders returns the contenders selected for the cost benchmark.
func (c *compareCommand) contenders() []contest.Contender {
	all := slices.Concat(contest.BuiltinContenders(), contest.ThirdPartyContenders())
	if c.receives > 0 {
		all = slices.Insert(all, 0, contest.SinglePollContender())
	}
	slices.SortStableFunc(all, contest.Contender.CompareByTransport)
	return slices.DeleteFunc(contest.FilterContenders(all, c.only), func(one contest.Contender) bool {
		leftOut := one.ApacheOnly && c.brokers == ""
		if leftOut {
			fmt.Fprintf(os.Stderr, "skipping %s, which requires Apache Kafka (run make kafka-up)\n", one.Name)
		}
		return leftOut
	})
}

// measureCosts measures CPU, throughput and calls.
func (c *compareCommand) measureCosts(ctx context.Context, contenders []contest.Contender) error {
	harness, err := contest.StartHarness(ctx)
	if err != nil {
		return err
	}
	figures, errs := harness.RunRounds(ctx, contenders, c.rounds, c.runPlanFor, os.Stderr)
	page := report.CostComparison{
		Machine: report.DescribeMachine(), Rounds: c.rounds, Messages: c.messages, Records: c.records,
		Workers: c.workers, ApacheKafka: c.brokers != "", Figures: figures,
	}
	errs = append(errs, harness.Close(), page.Table(os.Stdout))
	if c.out == "" {
		return errors.Join(errs...)
	}
	// Publish only complete runs without added latency or profiling, so that an experiment or an interrupted run cannot
	// overwrite the published results.
	usual := c.latency == 0 && c.receives == 0 && c.profiles == "" && ctx.Err() == nil
	for _, transport := range contest.Transports() {
		if usual && contest.HasAllContenders(figures, transport) {
			errs = append(errs, page.UpdatePage(c.out, transport))
		} else {
			fmt.Fprintf(os.Stderr, "The published results for %s were not updated.\n", transport)
		}
	}
	return errors.Join(errs...)
}

func (c *compareCommand) runPlanFor(of contest.Contender) contest.RunPlan {
	p := contest.RunPlan{Workers: c.workers, Profiles: c.profiles}
	p.Messages = c.messages
	p.SetLatency(c.latency)
	p.Receives = cmp.Or(c.receives, c.latency)
	if of.Transport == contest.Kafka {
		p.Messages = c.records
	}
	if c.brokers != "" {
		p.Brokers = strings.Split(c.brokers, ",")
	}
	return p
}

// runComparisonProgram runs one part of the comparison with "go run". These parts are separate programs so that the
// other subcommands do not have to compile River.
func runComparisonProgram(ctx context.Context, program string, args ...string) error {
	args = append([]string{"run", program}, args...)
	cmd := exec.CommandContext(ctx, "go", args...) //nolint:gosec // our own program
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", program, err)
	}
	return nil
}
