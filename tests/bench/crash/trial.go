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
	// trialTimeout ends a trial whose contender never empties its queue. Such a trial has no result.
	trialTimeout = 9 * time.Minute
	// holdTimeout is how long a handler may stay blocked while it waits to be killed. It is below every timeout and
	// lease of a contender, so that a slow machine makes a trial fail, and cannot change its counts.
	holdTimeout = 20 * time.Second

	ackPoll     = 20 * time.Millisecond
	backlogPoll = time.Second
)

// A Trial runs one of the compared consumer programs (a contender) against a fake payment provider. It kills the worker
// where the script says, and counts the refunds that are paid twice or never.
//
// Its counts depend on the script and not on timing, because each kill interrupts exactly one refund:
//   - One worker runs at a time, and it runs one handler at a time.
//   - The handler is held at the script's point until its process is dead.
//   - The kill waits until the worker has acked every message that it has finished.
type Trial struct {
	Program     string // the path of the contender's built program
	Variant     string
	SearchFirst bool // see [task.Task]
	Provider    ProviderKind
	Queue       Queue // empty, and for this trial alone
	Script      []Refund
}

// Run plays the script, waits until the contender has nothing left to do, and counts.
func (t Trial) Run(ctx context.Context) (OutcomeCounts, error) {
	b, err := newBank(t.Provider, t.Script)
	if err != nil {
		return nil, err
	}
	listener := httptest.NewServer(b)
	defer listener.Close()
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel() // This kills a worker that an error has left running, before the listener waits for its requests.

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
	worker *workerProcess // the one that is alive
}

// playScript sends the script's messages, and injects its faults.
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

// killAndReplaceWorker kills the worker once its handler is held, and starts the next.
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

// awaitAcks waits until the messages that this worker has finished are gone. Many contenders ack in batches, and luck
// would otherwise decide how many finished messages a kill brings back.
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

// awaitFinalState waits until only an operator could change an outcome. It stops the worker before it reads the state,
// since a handler may still pay after its message is gone.
func (r *trialRun) awaitFinalState(ctx context.Context) (e TrialEndState, err error) {
	err = r.pollUntil(ctx, backlogPoll, func() (bool, error) {
		e, err = r.finalState(ctx)
		return len(e.NeedsAttention) == len(e.Queued), err
	})
	if err != nil {
		return e, fmt.Errorf("waiting for the messages %v: %w", e.Queued, err)
	}
	if err := r.worker.stop(); err != nil {
		return e, err
	}
	return r.finalState(ctx)
}

func (r *trialRun) finalState(ctx context.Context) (e TrialEndState, err error) {
	e.Statement = r.bank.statement()
	e.Queued, e.DeadLetters, err = r.Queue.Backlog(ctx)
	if err != nil {
		return e, err
	}
	for _, charge := range e.Queued {
		needsAttention, err := r.Queue.NeedsAttention(ctx, charge)
		if err != nil || !needsAttention {
			return e, err // One open message shows that the trial is not over.
		}
		e.NeedsAttention = append(e.NeedsAttention, charge)
	}
	return e, nil
}

// pollUntil calls done until it returns true. The worker must stay alive meanwhile.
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
	Contender   string
	Provider    ProviderKind
	SearchFirst bool // the handler had a search that the contender does not bring
	Counts      OutcomeCounts
}
