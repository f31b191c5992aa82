package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// A namedTrial is a trial that is ready to run. Its name appears in progress messages and errors.
type namedTrial[Result any] struct {
	name string
	run  func() (Result, error)
}

// runConcurrently starts a trial every interval, and returns their results in the same order. Trials can share a
// machine because they spend most of their time waiting for messages to be redelivered and leases to expire.
func runConcurrently[Result any](
	ctx context.Context, trials []namedTrial[Result], interval time.Duration,
) ([]Result, error) {
	began := time.Now()
	results := make([]Result, len(trials))
	errs := make([]error, len(trials))
	var running sync.WaitGroup
	for i, trial := range trials {
		running.Go(func() {
			result, err := trial.run()
			if err != nil {
				errs[i] = fmt.Errorf("%s: %w", trial.name, err)
				fmt.Fprintf(os.Stderr, "failed: %v\n", errs[i])
				return
			}
			results[i] = result
			// Show the result now, because the tables take up to 80 minutes, and one failed trial prevents them.
			fmt.Fprintf(os.Stderr, "done after %v: %s: %v\n", time.Since(began).Round(time.Second), trial.name, result)
		})
		backoff.Sleep(ctx, interval)
	}
	running.Wait()
	return results, errors.Join(errs...)
}
