package crash

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/tests/bench/task"
)

const (
	// slowTrialTimeout limits the duration of a slow trial, counting from the end of its outage if it has one. A trial
	// that times out has no result.
	slowTrialTimeout = 16 * time.Minute
	// startupTime lets both workers start before the messages are sent, so that they share the work.
	startupTime = 10 * time.Second
	// resendAfter is long enough for the provider to forget a key, and for a cleanup job to delete a day-old record.
	resendAfter = task.Day + time.Minute

	slowTrialWorkers  = 2
	handlersPerWorker = 32
)

// A SlowTrial runs one contender against a provider whose payments take time, and puts several refunds through each
// [Scenario]. Unlike a [Trial], it runs many handlers concurrently, and its outcomes depend on the contender's timeouts
// and retry delays. [SlowTrial.RunOutage] plays an outage instead of the scenarios.
type SlowTrial struct {
	Program     string // path to the contender's executable
	Variant     string
	SearchFirst bool // see [task.Task]
	Limits      task.Limits
	Provider    SlowProvider
	Queue       Queue // must be empty and not shared with other trials
}

// A ScenarioResult describes what happened to the refunds of one scenario.
type ScenarioResult struct {
	Outcomes map[RefundOutcome]int // the number of refunds with each outcome
	Queued   time.Duration         // the longest time that one of their messages spent in the queue
}

// A SlowTrialResult holds the results of one slow trial.
type SlowTrialResult struct {
	Contender string
	Provider  SlowProvider
	Tuned     bool
	Scenarios map[Scenario]ScenarioResult
}

// Run plays all scenarios, waits until the contender has nothing left to do, and counts the outcomes.
func (t SlowTrial) Run(ctx context.Context) (map[Scenario]ScenarioResult, error) {
	r, err := t.newRun()
	if err != nil {
		return nil, err
	}
	end, err := r.run(ctx, r.playKills, r.startWorkers, r.playOtherScenarios)
	if err != nil {
		return nil, err
	}
	return r.results(end)
}

func (t SlowTrial) newRun() (*slowTrialRun, error) {
	b, err := newSlowBank(t.Provider)
	if err != nil {
		return nil, err
	}
	return &slowTrialRun{SlowTrial: t, bank: b, refunds: map[string]*sentRefund{}}, nil
}

// A slowTrialRun is the state of a running slow trial.
type slowTrialRun struct {
	SlowTrial

	bank    *slowBank
	task    task.Task
	workers []*workerProcess
	refunds map[string]*sentRefund // keyed by charge ID
}

type sentRefund struct {
	message task.Refund
	sentAt  time.Time     // when the message was last sent
	queued  time.Duration // how long after sentAt it was last seen in the queue
}

// run serves the provider, plays the phases in order, and returns the state of the queue after the workers have
// drained it and stopped.
func (r *slowTrialRun) run(ctx context.Context, phases ...func(context.Context) error) (TrialEndState, error) {
	listener := httptest.NewServer(r.bank)
	defer listener.Close()
	timeout := slowTrialTimeout + max(0, time.Until(r.bank.outage.end()))
	if r.Variant == task.LookupAndWait {
		timeout += task.DefaultWait
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel() // Kill any worker left running after an error, or listener.Close would wait for its requests.

	r.task = r.Queue.Task()
	r.task.Variant = r.Variant
	r.task.Provider = listener.URL
	r.task.SearchFirst = r.SearchFirst
	r.task.Limits = r.Limits
	r.task.Workers = handlersPerWorker
	r.task.Shared = true
	for _, play := range append(phases, r.drainAndStopWorkers) {
		if err := play(ctx); err != nil {
			return TrialEndState{}, err
		}
	}
	listener.Close() // Wait for any payment that is still in progress.
	return readQueue(ctx, r.Queue)
}

// playKills plays the scenarios that kill a worker. They get a worker of their own, so that the kill doesn't interrupt
// the refunds of other scenarios.
func (r *slowTrialRun) playKills(ctx context.Context) error {
	worker, err := startWorker(ctx, r.Program, r.task)
	if err != nil {
		return err
	}
	if err := r.send(ctx, KilledUnpaid, KilledPaid); err != nil {
		return err
	}
	var heldTooLong <-chan time.Time
	for range cap(r.bank.held) {
		select {
		case <-r.bank.held:
		case <-heldTooLong:
			return fmt.Errorf("the handlers did not reach their kill points within %v of each other", holdTimeout)
		case <-worker.Done():
			return errors.Join(ctx.Err(), worker.unexpectedExitError())
		}
		if heldTooLong == nil {
			heldTooLong = time.After(holdTimeout)
		}
	}
	return worker.kill()
}

func (r *slowTrialRun) startWorkers(ctx context.Context) error {
	for range slowTrialWorkers {
		worker, err := startWorker(ctx, r.Program, r.task)
		if err != nil {
			return err
		}
		r.workers = append(r.workers, worker)
	}
	return r.watchFor(ctx, startupTime)
}

func (r *slowTrialRun) playOtherScenarios(ctx context.Context) error {
	if err := r.send(ctx, slices.DeleteFunc(r.Provider.Scenarios(), Scenario.killsWorker)...); err != nil {
		return err
	}
	if err := r.watchFor(ctx, resendAfter); err != nil {
		return err
	}
	return r.send(ctx, Resent)
}

// drainAndStopWorkers stops the workers once the queue holds only messages that need an operator.
func (r *slowTrialRun) drainAndStopWorkers(ctx context.Context) error {
	if err := r.watchUntil(ctx, TrialEndState.isFinal); err != nil {
		return err
	}
	for _, worker := range r.workers {
		if err := worker.stop(); err != nil {
			return err
		}
	}
	return nil
}

// send enqueues the refunds of the given scenarios.
func (r *slowTrialRun) send(ctx context.Context, scenarios ...Scenario) error {
	for _, charge := range chargesOf(scenarios...) {
		err := r.sendRefund(ctx, charge)
		if err == nil && belongsTo(charge, TwoCopies, LateWithCopy) {
			err = r.sendRefund(ctx, charge)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sendRefund enqueues one message. Every copy of a message has the same body.
func (r *slowTrialRun) sendRefund(ctx context.Context, charge string) error {
	message := task.Refund{Charge: charge, Amount: 4200, RequestedAt: time.Now().Unix()}
	if earlier, ok := r.refunds[charge]; ok {
		message = earlier.message
	}
	r.refunds[charge] = &sentRefund{message: message, sentAt: time.Now()}
	return r.Queue.Send(ctx, message)
}

func (r *slowTrialRun) watchFor(ctx context.Context, d time.Duration) error {
	began := time.Now()
	return r.watchUntil(ctx, func(TrialEndState) bool { return time.Since(began) >= d })
}

// watchUntil records how long messages stay in the queue, until done returns true. It fails if a worker exits.
func (r *slowTrialRun) watchUntil(ctx context.Context, done func(TrialEndState) bool) error {
	for {
		now := time.Now()
		state, err := readQueue(ctx, r.Queue)
		if err != nil {
			return err
		}
		for _, charge := range state.Queued {
			refund := r.refunds[charge]
			refund.queued = now.Sub(refund.sentAt)
		}
		if done(state) {
			return nil
		}
		backoff.Sleep(ctx, backlogPoll)
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("waiting for messages %v to be processed: %w", state.Queued, err)
		}
		for _, worker := range r.workers {
			select {
			case <-worker.Done():
				return worker.unexpectedExitError()
			default:
			}
		}
	}
}

// results counts the outcomes of each scenario. It fails if a message could still lead to another payment.
func (r *slowTrialRun) results(end TrialEndState) (map[Scenario]ScenarioResult, error) {
	if !end.isFinal() {
		return nil, fmt.Errorf("messages %v are still queued, so their outcomes are not final", end.Queued)
	}
	results := make(map[Scenario]ScenarioResult)
	for _, s := range r.Provider.Scenarios() {
		result := ScenarioResult{Outcomes: make(map[RefundOutcome]int)}
		for _, charge := range chargesOf(s) {
			outcome := end.outcomeOfRefund(charge, r.bank.payments.PaymentCount(charge))
			if _, refused := r.bank.tooOld.Load(charge); refused && outcome != PaidTwice {
				outcome = NeedsAttention
			}
			result.Outcomes[outcome]++
			result.Queued = max(result.Queued, r.refunds[charge].queued)
		}
		results[s] = result
	}
	return results, nil
}
