package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"

	"github.com/claimonce/claimonce/tests/bench/crash"
	"github.com/claimonce/claimonce/tests/bench/report"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// startInterval staggers the slow trials, so that their bursts of work don't distort each other's timing.
const startInterval = 3 * time.Second

// slowContenders returns the contenders for a slow provider, configured for the given limits.
func slowContenders(p crash.SlowProvider, limits task.Limits) []contender {
	// Without a lease, only the queue's visibility timeout can delay a retry after a crash.
	visibility := limits.RetryDelay()
	all := []contender{
		{"plain loop", "contenders/plainloop", "", sqsOpener(visibility)},
		{"inbox", "contenders/inbox", "", withDatabase(sqsOpener(visibility))},
		{"loop with leases", "contenders/loop", "", openSQS},
		{"River", "peers/river", "", riverQueueOpener(river.MaxAttemptsDefault)},
	}
	if !limits.Known() {
		return all // Lookup and SameKey both require a limit.
	}
	if !p.Searchable() {
		return append(all, contender{"claimonce", claimonce, task.SameKey, openSQS})
	}
	return append(all,
		contender{"claimonce", claimonce, task.LookupAndWait, openSQS},
		contender{"claimonce, no wait", claimonce, task.Lookup, openSQS})
}

// A slowTrialPlan specifies one slow trial.
type slowTrialPlan struct {
	contender

	provider crash.SlowProvider
	limits   task.Limits
}

// compareWithSlowProviders runs the contenders whose names contain only against each slow provider, tuned and untuned.
func (c crashComparison) compareWithSlowProviders(ctx context.Context, only string) (resultTables, error) {
	var trials []namedTrial[crash.SlowTrialResult]
	var chosen []contender
	for _, p := range crash.SlowProviders() {
		for _, limits := range []task.Limits{p.Limits(), {}} {
			for _, one := range filterByName(slowContenders(p, limits), only) {
				plan := slowTrialPlan{one, p, limits}
				trials = append(trials, namedTrial[crash.SlowTrialResult]{
					name: fmt.Sprintf("%s (tuned: %t), with a provider that %v", one.name, limits.Known(), p),
					run:  func() (crash.SlowTrialResult, error) { return c.runSlowTrial(ctx, plan) },
				})
				chosen = append(chosen, one)
			}
		}
	}
	if err := c.buildContenders(ctx, chosen); err != nil {
		return nil, err
	}
	environment, err := c.describeEnvironment(ctx)
	if err != nil {
		return nil, err
	}
	results, err := runConcurrently(ctx, trials, startInterval)
	return report.SlowComparison{Environment: environment, Results: results}, err
}

func (c crashComparison) runSlowTrial(ctx context.Context, p slowTrialPlan) (crash.SlowTrialResult, error) {
	result := crash.SlowTrialResult{Contender: p.name, Provider: p.provider, Tuned: p.limits.Known()}
	trial, err := c.openSlowTrial(ctx, p)
	if err != nil {
		return result, err
	}
	defer trial.Queue.Close()
	result.Scenarios, err = trial.Run(ctx)
	return result, err
}

// openSlowTrial returns a trial with a new queue, which the caller must close.
func (c crashComparison) openSlowTrial(ctx context.Context, p slowTrialPlan) (crash.SlowTrial, error) {
	queue, err := p.open(ctx, c.postgres)
	return crash.SlowTrial{
		Program: c.programPath(p.contender), Variant: p.variant, Provider: p.provider, Limits: p.limits, Queue: queue,
		SearchFirst: p.provider.Searchable() && p.program != claimonce,
	}, err
}

// describeEnvironment returns the caption that says what the trials ran on.
func (c crashComparison) describeEnvironment(ctx context.Context) (string, error) {
	conn, err := pgx.Connect(ctx, c.postgres)
	if err != nil {
		return "", fmt.Errorf("reading the PostgreSQL version: %w", err)
	}
	defer func() { _ = conn.Close(ctx) }()
	version, _, _ := strings.Cut(conn.PgConn().ParameterStatus("server_version"), " ")
	return fmt.Sprintf("%s.\nOne run, on PostgreSQL %s and `awstest`, our own emulator of SQS and DynamoDB.",
		report.DescribeMachine(), version), nil
}
