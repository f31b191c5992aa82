package crash

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"time"

	"github.com/claimonce/claimonce/tests/bench/task"
)

const (
	// trialTimeout limits how long a contender may take to drain its queue. A trial that times out has no result.
	trialTimeout = 9 * time.Minute
	// holdTimeout is how long a handler may stay blocked while waiting to be killed. It is shorter than any contender's
	// timeouts and leases, so a slow machine causes the trial to fail rather than skewing its counts.
	holdTimeout = 20 * time.Second

	ackPoll     = 20 * time.Millisecond
	backlogPoll = time.Second
)

// A Trial runs one consumer program (a contender) against a fake payment provider. It kills the worker at the points
// specified by the script and counts the refunds that are paid twice or not at all.
//
// Its counts depend on the script and not on timing, because each kill interrupts exactly one refund:
//   - One worker runs at a time, and it runs one handler at a time.
//   - The handler is blocked at the scripted kill point until its process dies.
//   - The kill waits until the worker has acked every message that it has finished.
type Trial struct {
	Program     string // path to the contender's executable
	Variant     string
	SearchFirst bool // see [task.Task]
	Provider    ProviderKind
	Queue       Queue // must be empty and not shared with other trials
	Script      []Refund
}

// Run executes the script, waits until the contender has nothing left to do, and counts the outcomes.
func (t Trial) Run(ctx context.Context) (OutcomeCounts, error) {
	b, err := newBank(t.Provider, t.Script)
	if err != nil {
		return nil, err
	}
	listener := httptest.NewServer(b)
	defer listener.Close()
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel() // Kill any worker left running after an error, or listener.Close would wait for its requests.

	r := &trialRun{Trial: t, bank: b, task: t.Queue.Task()}
	r.task.Variant = t.Variant
	r.task.Provider = listener.URL
	r.task.SearchFirst = t.SearchFirst
	r.task.Workers = 1
	r.task.Shared = true
	if err := r.playScript(ctx); err != nil {
		return nil, err
	}
	evidence, err := r.awaitFinalState(ctx)
	if err != nil {
		return nil, err
	}
	return CountOutcomes(t.Script, evidence)
}

// A trialRun is the state of a running trial.
type trialRun struct {
	Trial

	bank   *bank
	task   task.Task
	worker *workerProcess // the currently running worker
}

// playScript sends the script's messages and injects its faults.
func (r *trialRun) playScript(ctx context.Context) (err error) {
	r.worker, err = startWorker(ctx, r.Program, r.task)
	if err != nil {
		return err
	}
	for _, refund := range r.Script {
		if err := r.playRefund(ctx, refund); err != nil {
			return fmt.Errorf("%s, %v: %w", refund.Charge, refund.Fault, err)
		}
	}
	return nil
}

func (r *trialRun) playRefund(ctx context.Context, refund Refund) error {
	message := task.Refund{Charge: refund.Charge, Amount: 4200}
	if err := r.Queue.Send(ctx, message); err != nil {
		return err
	}
	switch {
	case refund.Fault == SentTwice:
		return r.Queue.Send(ctx, message)
	case refund.Fault.KillsWorker():
		return r.killAndReplaceWorker(ctx)
	}
	return nil
}

// killAndReplaceWorker waits for the handler to block at its kill point, kills the worker, and starts a new one.
func (r *trialRun) killAndReplaceWorker(ctx context.Context) (err error) {
	select {
	case <-r.bank.held:
	case <-r.worker.Done():
		return r.worker.unexpectedExitError()
	case <-ctx.Done():
		return fmt.Errorf("waiting for the handler: %w", ctx.Err())
	}
	if err := r.awaitAcks(ctx); err != nil {
		return err
	}
	if err := r.worker.kill(); err != nil {
		return err
	}
	r.worker, err = startWorker(ctx, r.Program, r.task)
	return err
}

// awaitAcks waits until the worker has acked every message that it finished. Many contenders ack in batches, so without
// this wait, the number of finished messages redelivered after a kill would depend on timing.
func (r *trialRun) awaitAcks(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	finished := r.bank.takeFinishedCharges()
	isFinished := func(charge string) bool { return slices.Contains(finished, charge) }
	err := r.pollUntil(ctx, ackPoll, func() (bool, error) {
		queued, _, err := r.Queue.Backlog(ctx)
		return !slices.ContainsFunc(queued, isFinished), err
	})
	if err != nil {
		return fmt.Errorf("waiting for the acks of %v: %w", finished, err)
	}
	return nil
}

// awaitFinalState waits until the queue holds only messages that need an operator. It then stops the worker before
// reading the final state, because a handler may still pay after its message has been deleted.
func (r *trialRun) awaitFinalState(ctx context.Context) (e TrialEndState, err error) {
	err = r.pollUntil(ctx, backlogPoll, func() (bool, error) {
		e, err = r.finalState(ctx)
		return e.isFinal(), err
	})
	if err != nil {
		return e, fmt.Errorf("waiting for messages %v to be processed: %w", e.Queued, err)
	}
	if err := r.worker.stop(); err != nil {
		return e, err
	}
	return r.finalState(ctx)
}

func (r *trialRun) finalState(ctx context.Context) (TrialEndState, error) {
	e, err := readQueue(ctx, r.Queue)
	e.Statement = r.bank.statement()
	return e, err
}

// readQueue returns the state of a trial without the provider's statement.
func readQueue(ctx context.Context, q Queue) (e TrialEndState, err error) {
	e.Queued, e.DeadLetters, err = q.Backlog(ctx)
	if err != nil {
		return e, err
	}
	for _, charge := range e.Queued {
		needsAttention, err := q.NeedsAttention(ctx, charge)
		if err != nil || !needsAttention {
			return e, err // A single pending message is enough to show that the trial is still running.
		}
		e.NeedsAttention = append(e.NeedsAttention, charge)
	}
	return e, nil
}

// pollUntil calls done periodically until it returns true. It fails if the worker exits in the meantime.
func (r *trialRun) pollUntil(ctx context.Context, every time.Duration, done func() (bool, error)) error {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		if ok, err := done(); ok || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-r.worker.Done():
			return errors.Join(ctx.Err(), r.worker.unexpectedExitError())
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// A TrialResult holds the counts of one trial.
type TrialResult struct {
	Contender string
	Provider  ProviderKind
	Counts    OutcomeCounts
}
