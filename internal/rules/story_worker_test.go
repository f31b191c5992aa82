package rules_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A worker simulates a process with its own connection to the store. Its handler is driven by the script's commands.
type worker struct {
	harness        *harness
	name           string
	faultyStore    *faultyStore
	client         *dedupe.Client
	reconciliation *engine.ReconcileLease
	job            bool

	run  *handlerRun // the run for the most recent claim
	runs []*handlerRun
}

// A handlerRun tracks one claim and the handler invocation that follows it.
type handlerRun struct {
	orders   chan []string
	cancel   context.CancelCauseFunc
	abandon  chan struct{}
	crashed  atomic.Bool // the process crashed, so its output is suppressed
	returned atomic.Bool // the handler returned
	key      string      // downstream key of the most recent step
}

func newWorker(w *harness, name string) *worker {
	p := &worker{harness: w, name: name, job: w.job, faultyStore: &faultyStore{MapStore: w.mapStore}}
	p.faultyStore.BeforeWrite = func(next store.Record) { w.setName(next.Reconcile.Owner, name) }
	cfg := w.cfg
	cfg.Window = cmp.Or(cfg.Window, window)
	cfg.Observe = func(_ context.Context, o dedupe.Transition) {
		if n := o.Incident.String(); n != "" {
			w.say("incident: %s", n)
		}
	}
	p.client = newClient(w.t, p.faultyStore, *engine.WrapOpaque[dedupe.Recovery](w.policy), cfg)
	return p
}

func (w *worker) command(verb string, args []string) {
	switch verb {
	case "claim": // "claim w1 other" claims the key with a different request body
		w.claim(len(args) > 0 && args[0] == "other")
	case "giveup": // cancels the claim's context
		w.run.cancel(context.Canceled)
	case "start_step", "end", "pay", "return", "quit":
		w.sendCommand(verb, args)
	case "crash":
		w.crash()
	case "drain":
		w.run.cancel(dedupe.ErrDraining)
	case "fault": // injects a fault into the next write, or the next n writes
		w.fault(args)
	case "slow": // delays the store's next response by the given duration
		w.faultyStore.Mu.Lock()
		w.faultyStore.NextDelay = w.harness.duration(args[0])
		w.faultyStore.Mu.Unlock()
	case "cut":
		w.faultyStore.SetPersistentFault(loseRequest)
	case "heal":
		w.faultyStore.SetPersistentFault(noFault)
	case "arrive":
		for _, err := range w.faultyStore.ApplyDelayedWrites() {
			w.say("delayed write: %s", result(err, "lands"))
		}
	case "begin_reconcile", "resolve", "void", "lookup":
		w.reconcile(verb, args)
	default:
		w.harness.t.Fatalf("unknown command %q", verb)
	}
}

func (w *worker) say(format string, args ...any) {
	w.harness.say("%s: %s", w.name, fmt.Sprintf(format, args...))
}

func (w *worker) fault(args []string) {
	f, ok := map[string]fault{
		"none": noFault, "lose-response": loseResponse, "lose-request": loseRequest,
		"delayed": delayed, "too-large": dedupetest.TooLarge, "repeated-by-sdk": dedupetest.RepeatedBySDK,
	}[args[0]]
	if !ok {
		w.harness.t.Fatalf("unknown fault %q", args[0])
	}
	n := 1
	if len(args) > 1 {
		if _, err := fmt.Sscan(args[1], &n); err != nil {
			w.harness.t.Fatal(err)
		}
	}
	for range n {
		w.faultyStore.FailNext(f)
	}
}

// claim claims the key in a new goroutine and runs the handler if the claim succeeds.
func (w *worker) claim(other bool) {
	name := w.name
	if n := len(w.runs) + 1; n > 1 {
		name = fmt.Sprintf("%s#%d", w.name, n)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	run := &handlerRun{
		orders: make(chan []string),
		cancel: cancel, abandon: make(chan struct{}),
	}
	w.run, w.runs = run, append(w.runs, run)
	w.faultyStore.BeforeWrite = func(next store.Record) {
		w.harness.setName(next.Lease.Owner, name) // An unnamed token must belong to the claim in flight.
		w.harness.setName(next.Reconcile.Owner, name)
	}
	say := func(format string, args ...any) {
		if !run.crashed.Load() {
			w.say(format, args...)
		}
	}
	go func() {
		a, err := dedupetest.EngineOf(w.client).Claim(ctx, w.request(other))
		if err != nil {
			say("claim: %s", result(err, ""))
			return
		}
		w.handleClaim(ctx, run, a, say)
	}()
}

func (w *worker) request(other bool) engine.ClaimRequest {
	body := `{"amount":100}`
	if other {
		body = `{"amount":900}`
	}
	req, err := dedupetest.EngineOf(w.client).NewClaimRequest(key, []byte(body))
	if err != nil {
		w.harness.t.Error(err)
	}
	req.IsJob = w.job
	return req
}

func (w *worker) handleClaim(ctx context.Context, run *handlerRun, a engine.ClaimResult, say func(string, ...any)) {
	switch a.Outcome {
	case outcome.Claimed:
		say("claimed, attempt %d", a.Operation.Attempt())
		s := dedupetest.RunUntilCrash(ctx, a.Operation, w.handle(run, say), run.abandon)
		run.returned.Store(true)
		if s.Err != nil {
			say("%s: %s", s.Event, result(s.Err, ""))
			return
		}
		say("%s: %s, %s", s.Event, s.Outcome, s.State)
	case outcome.InProgress:
		say("in_progress, come back after %s", short(a.RetryAfter))
	case outcome.Skipped:
		say("replay of result %s", resultOf(a.Record))
	default:
		say("%s", a.Outcome)
	}
}

// crash simulates a process crash. From now on, the worker's writes are dropped and its output is suppressed.
func (w *worker) crash() {
	w.faultyStore.SetPersistentFault(loseRequest)
	for _, run := range w.runs {
		if !run.crashed.Swap(true) {
			close(run.abandon)
			close(run.orders)
			run.cancel(context.Canceled)
		}
	}
}

func (w *worker) reconcile(verb string, args []string) {
	ctx := context.Background()
	switch verb {
	case "begin_reconcile":
		c, err := engine.BeginReconcile(ctx, dedupetest.EngineOf(w.client), key, engine.ReconcileOptions{
			Lease: time.Minute, VoidsKeys: len(args) > 0 && args[0] == "voids",
		})
		w.say("begin_reconcile: %s", result(err, "leased"))
		if err == nil {
			w.reconciliation = c
		}
	case "lookup": // prints the earliest time at which a lookup can be trusted
		w.say("may look up from %s on", w.harness.at(w.reconciliation.Record.NextLookupAt(w.harness.duration(args[0]))))
	case "void": // makes the provider reject the keys of earlier generations
		for _, k := range w.reconciliation.Record.DownstreamKeys(args[0])[1:] {
			w.harness.provider.void[k] = true
		}
		w.say("voided, paid %d in all", w.harness.provider.paid)
	case "resolve":
		resolution := rules.Resolve{To: store.StateRetryable, Reason: "asked the provider"}
		if args[0] == "happened" {
			resolution.StepTookEffect, resolution.ProviderID = true, "found"
		} else {
			resolution.To, _ = store.ParseState(args[0])
			if resolution.To == store.StateCompleted {
				resolution.Result = &store.Result{Status: 299}
			}
		}
		_, err := w.reconciliation.Resolve(ctx, resolution)
		w.say("resolve: %s", result(err, "done"))
	}
}

// keyNumber returns the number to use in the display name of the next new downstream key.
func (h *harness) keyNumber() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := 1
	for _, name := range h.names {
		if len(name) > 4 && name[:4] == "key " {
			n++
		}
	}
	return n
}

// handle returns a handler that executes commands from the script. It reports cancellation but keeps running, like a
// handler that is stuck in a blocking call.
func (w *worker) handle(run *handlerRun, say func(string, ...any)) dedupetest.Handler {
	return func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
		stop := context.AfterFunc(ctx, func() {
			if !run.returned.Load() {
				say("the handler is told to stop: %v", context.Cause(ctx))
			}
		})
		defer stop()
		_, err := w.runCommands(context.WithoutCancel(ctx), run, op)
		run.returned.Store(true)
		if err != nil {
			return store.Result{}, err
		}
		return store.Result{Status: 200}, nil
	}
}

// sendCommand sends a command to the running handler.
func (w *worker) sendCommand(verb string, args []string) {
	select {
	case w.run.orders <- append([]string{verb}, args...):
	default:
		w.say("no handler waits to be told: %s", verb)
	}
}

// runCommands executes script commands inside the handler or one of its steps. The command "end" returns from the step,
// and "return" returns from both the step and the handler.
func (w *worker) runCommands(ctx context.Context, run *handlerRun, op *dedupe.Operation) (returns bool, _ error) {
	for order := range run.orders {
		switch order[0] {
		case "quit": // returns a plain error wrapped in GiveUp
			return true, dedupe.GiveUp(errors.New("boom"), func(context.Context) error {
				w.say("sends its notice, and the record is %s", w.harness.mapStore.Get(key).State)
				return nil
			})
		case "start_step":
			if returns, err := w.step(ctx, run, op, order[1]); returns {
				return true, err
			}
		case "pay":
			w.say("%s", w.harness.provider.pay(run.key))
		default:
			return order[0] == "return", errorNamed(order[1])
		}
	}
	runtime.Goexit() // The channel is closed when the worker crashes.
	panic("unreachable")
}

func (w *worker) step(ctx context.Context, run *handlerRun, op *dedupe.Operation, name string) (returns bool, _ error) {
	began := false
	id, err := dedupe.Step(ctx, op, name, func(ctx context.Context, key string) (_ string, err error) {
		began, run.key = true, key
		w.harness.setName(key, fmt.Sprintf("key %d", w.harness.keyNumber()))
		w.say("may perform %s under %s", name, w.harness.name(key, "?"))
		returns, err = w.runCommands(ctx, run, op)
		return "id", err
	})
	switch {
	case began:
	case err == nil:
		w.say("%s is completed already: %s", name, id)
	default:
		w.say("start_step: %s", result(err, ""))
	}
	return returns, err
}

func errorNamed(name string) error {
	err := errors.New("boom")
	switch name {
	case "ok":
		return nil
	case "error":
		return err
	case "not-committed":
		return dedupe.NotCommitted(err)
	case "permanent":
		return dedupe.Permanent(err)
	case "unknown":
		return dedupe.Unknown(err)
	}
	return fmt.Errorf("unknown return value: %s", name)
}
