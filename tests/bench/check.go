package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/claimonce/claimonce/tests/bench/contest"
	"github.com/claimonce/claimonce/tests/bench/guard"
)

// checkCostBaseline compares allocations and calls per message with the committed baseline. It ignores timings, which
// vary by machine.
func checkCostBaseline(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("check", flag.ContinueOnError)
	file := flags.String("figures", "figures.txt", "file containing the baseline costs per message")
	rewrite := flags.Bool("rewrite", false, "replace the baseline with this run's costs")
	if err := flags.Parse(args); err != nil {
		return err
	}
	harness, err := contest.StartHarness(ctx)
	if err != nil {
		return err
	}
	got := guard.CostBaseline{}
	var errs []error
	for _, c := range contest.FilterContenders(contest.BuiltinContenders(), "sqs claimonce,kafka claimonce") {
		errs = append(errs, lowestCostsOfThreeRuns(ctx, harness, c, got))
	}
	if err := errors.Join(append(errs, harness.Close())...); err != nil {
		return err
	}
	if *rewrite {
		return got.Write(*file)
	}
	want, err := guard.ReadBaseline(*file)
	if err != nil {
		return err
	}
	problems, better := want.Compare(got)
	for _, line := range better {
		fmt.Fprintln(os.Stdout, line)
	}
	if len(problems) > 0 {
		return fmt.Errorf("costs per message exceed the baseline in %s; if this is expected, update it with: "+
			"make bench-check ARGS=-rewrite\n%s", *file, strings.Join(problems, "\n"))
	}
	fmt.Fprintf(os.Stdout, "all %d measurements are within the baseline in %s\n", len(want), *file)
	return nil
}

// lowestCostsOfThreeRuns runs c three times and records the minimum of each cost. The minimum is the most reliable
// value because background load can only add polls and retries.
func lowestCostsOfThreeRuns(
	ctx context.Context, harness *contest.Harness, c contest.Contender, into guard.CostBaseline,
) error {
	if err := harness.BuildContender(ctx, c); err != nil {
		return err
	}
	p := contest.RunPlan{Workers: 50}
	p.Messages = 2000
	// Add latency so that batch sizes, and therefore call counts, do not depend on the speed of the machine.
	p.SetLatency(10 * time.Millisecond)
	for range 3 {
		r, err := harness.RunContender(ctx, c, p)
		if err != nil {
			return err
		}
		f := contest.SummarizeRuns(c, []contest.RunResult{r})
		name := c.Transport + " " + c.Name
		into.KeepMin(name+": allocations", f.Mallocs)
		if c.Transport == contest.SQS {
			into.KeepMin(name+": calls", f.CallsPerMessage())
			into.KeepMin(name+": write units", f.Units)
		}
	}
	return nil
}
