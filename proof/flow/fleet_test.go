//go:build proof

package flow_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// limitTable lets the table take so many reads and writes a second, together.
func (w *world) limitTable(perSecond float64) {
	tokens, last := perSecond, time.Now()
	w.inject(awstest.Throttle(""), func(c awstest.Call) bool {
		if !slices.Contains([]string{"PutItem", "GetItem", "Query", "Scan"}, c.Operation) {
			return false
		}
		tokens = min(tokens+perSecond*time.Since(last).Seconds(), perSecond)
		last = time.Now()
		if tokens < 1 {
			return true
		}
		tokens--
		return false
	})
}

// Fifty processes share a table that takes four calls a second. A job needs three.
func TestIdleFleetLeavesASmallTableToTheWork(t *testing.T) {
	t.Parallel()
	const processes, jobs, perSecond = 50, 30, 4
	nothing := func(context.Context, reconcile.Question) (string, bool, error) { return "", false, nil }
	inWorld(t, setup{}, func(w *world) {
		w.start(processes, consumer.Config{Recovery: reconcile.LookUp(time.Minute, nothing)})
		time.Sleep(4 * time.Minute)
		w.server.ResetCalls()
		const idle = 6 * time.Minute
		time.Sleep(idle)
		calls := slices.DeleteFunc(w.server.Calls(), func(c awstest.Call) bool { return c.Service != "dynamodb" })
		w.atMost(fmt.Sprintf("throttled table: calls a second of %d idle processes", processes),
			float64(len(calls))/idle.Seconds(), 1.5)
		w.limitTable(perSecond)
		const rounds = 5 // The back-offs are random, so one round says little.
		began := time.Now()
		for round := range rounds {
			w.add(jobs, time.Millisecond, "")
			w.until(func() bool { return len(w.runs) == (round+1)*jobs && w.left() == 0 })
		}
		w.atMost(fmt.Sprintf("throttled table: time for %d jobs in %d processes, against the ideal", jobs, processes),
			time.Since(began).Seconds()/(rounds*3.0*jobs/perSecond), 2)
		w.await(rounds * jobs)
	})
}
