package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/tests/bench/contest"
	"github.com/claimonce/claimonce/tests/bench/report"
	"github.com/claimonce/claimonce/tests/bench/server"
)

// benchScaling measures how the cost of a message changes with the number of handlers, processes, stored records and
// tenants. Each part updates only its own figures.
func benchScaling(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("scale", flag.ContinueOnError)
	rounds := flags.Int("rounds", 3, "number of runs per contender; medians are reported")
	messages := flags.Int("messages", 5000, "maximum messages per SQS run; runs with slow calls use fewer")
	workers := flags.String("workers", "16,64,256", "comma-separated numbers of concurrent handlers")
	latencies := flags.String("latencies", "10", "comma-separated delays, in ms, added to each DynamoDB and SQS call")
	processes := flags.String("processes", "1,2,4", "comma-separated numbers of processes, with 16 handlers each")
	records := flags.String("records", "10000,1000000",
		"comma-separated numbers of records to prefill; a million take about 2 GB in the server process")
	only := flags.String("only", "", "run only this part: sqs or tenants")
	out := flags.String("out", "", "publish the results in this repository; default: only print the tables")
	if err := flags.Parse(args); err != nil {
		return err
	}
	lists := map[string]string{
		"workers": *workers, "latencies": *latencies, "processes": *processes, "records": *records,
	}
	numbers := map[string][]int{}
	for name, list := range lists {
		parsed, err := parseInts(list)
		if err != nil {
			return fmt.Errorf("-%s: %w", name, err)
		}
		numbers[name] = parsed
	}
	s := scalingBenchmark{Scaling: report.Scaling{
		Machine: report.DescribeMachine(), Rounds: *rounds, Messages: *messages,
	}}
	switch *only {
	case "":
		return errors.Join(s.runSQS(ctx, numbers, *out), benchTenants(ctx, *rounds, *out))
	case "sqs":
		return s.runSQS(ctx, numbers, *out)
	case "tenants":
		return benchTenants(ctx, *rounds, *out)
	}
	return fmt.Errorf("-only: unknown part %q; use sqs or tenants", *only)
}

// benchTenants compares the CPU cost per message with one tenant and with many, and fails if the ratio is too high. It
// uses more tenants than handlers so that most messages in flight belong to different tenants.
func benchTenants(ctx context.Context, rounds int, out string) error {
	const workers, messages, maxRatio = 4096, 30_000, 2
	one, many := contest.MultiTenantContender("one tenant"), contest.MultiTenantContender("10,000 tenants")
	tenants := map[contest.Contender]int{one: 1, many: 10_000}
	harness, err := contest.StartHarness(ctx)
	if err != nil {
		return err
	}
	plan := func(c contest.Contender) contest.RunPlan {
		return contest.RunPlan{Request: server.Request{Messages: messages, Tenants: tenants[c]}, Workers: workers}
	}
	figures, errs := harness.RunRounds(ctx, []contest.Contender{one, many}, rounds, plan, os.Stderr)
	if err := errors.Join(append(errs, harness.Close())...); err != nil || len(figures) == 0 {
		return err
	}
	result := report.TenantScaling{
		Machine: report.DescribeMachine(), Messages: messages, Workers: workers, One: figures[0], Many: figures[1],
	}
	fmt.Fprint(os.Stdout, "\n", result)
	if result.CPURatio() > maxRatio {
		return fmt.Errorf("%s use %.2fx the CPU of one tenant; limit is %dx", many.Name, result.CPURatio(), maxRatio)
	}
	if out == "" {
		return nil
	}
	return result.UpdatePage(out)
}

// runSQS benchmarks claimonce and the hand-written loop, varying one parameter at a time. numbers maps each flag name
// to the values to try.
func (s *scalingBenchmark) runSQS(ctx context.Context, numbers map[string][]int, out string) error {
	var err error
	s.harness, err = contest.StartHarness(ctx)
	if err != nil {
		return err
	}
	for _, ms := range numbers["latencies"] {
		byHandlers := report.ScalingSeries{
			Title: fmt.Sprintf("Each call takes %d ms longer", ms), Of: "handlers", Plot: true,
		}
		s.runSeries(ctx, byHandlers, numbers["workers"], func(n int) contest.RunPlan {
			return s.runPlanFor(n, time.Duration(ms)*time.Millisecond)
		})
	}
	byProcesses := report.ScalingSeries{Title: "Several processes with 16 handlers each", Of: "processes"}
	s.runSeries(ctx, byProcesses, numbers["processes"], func(n int) contest.RunPlan {
		p := s.runPlanFor(16, 0)
		p.Processes = n
		return p
	})
	byRecords := report.ScalingSeries{Title: "Table size", Of: "existing records"}
	s.runSeries(ctx, byRecords, numbers["records"], func(n int) contest.RunPlan {
		p := s.runPlanFor(64, 0)
		p.Records = n
		return p
	})
	s.errs = append(s.errs, s.harness.Close(), s.Tables(os.Stdout))
	if err := errors.Join(s.errs...); err != nil || out == "" {
		return err // A failed run must not overwrite the published results.
	}
	return s.UpdatePage(out)
}

type scalingBenchmark struct {
	report.Scaling

	harness *contest.Harness
	errs    []error
}

// runPlanFor returns the plan for one run. If latency is added, it caps the number of messages so that the run takes
// about two seconds.
func (s *scalingBenchmark) runPlanFor(workers int, latency time.Duration) contest.RunPlan {
	p := contest.RunPlan{Workers: workers}
	p.Messages = s.Messages
	p.SetLatency(latency)
	if latency > 0 {
		p.Messages = min(s.Messages, workers*int(time.Second/latency))
	}
	return p
}

func (s *scalingBenchmark) runSeries(
	ctx context.Context, of report.ScalingSeries, xs []int, plan func(int) contest.RunPlan,
) {
	for _, x := range xs {
		own := contest.FilterContenders(contest.BuiltinContenders(), "sqs hand-written loop,sqs claimonce$")
		figures, failed := s.harness.RunRounds(ctx, own, s.Rounds, func(contest.Contender) contest.RunPlan {
			return plan(x)
		}, os.Stderr)
		s.errs = append(s.errs, failed...)
		of.Points = append(of.Points, report.ScalingPoint{X: x, Figures: figures})
	}
	if len(xs) > 0 {
		s.Series = append(s.Series, of)
	}
}

// parseInts parses a comma-separated list of integers. It returns nil for an empty string.
func parseInts(list string) (numbers []int, err error) {
	for part := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' }) {
		n, err := strconv.Atoi(part)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}
