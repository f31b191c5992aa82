package consumertest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/store"
)

// EveryCrash runs test without a crash. Then it runs it again for each point at which that run could have crashed:
//   - before and after each write to the store,
//   - before and after the commit of a transaction, which needs [Worker].UseConfiguredStore,
//   - right after the request of each step (a dedupe.Step or a consumer.Call: one call to a provider),
//   - inside a step, whenever it gets an HTTP response or checks its context.
//
// One more run for each step has an outage: the step returns dedupe.Unavailable once, without a request.
// One more run for each commit loses the database's response.
// Each run is a subtest that is named after its point. In it, [Worker.Run] meets that one fault, and goes on as the
// next worker would.
//
// Make your fake providers inside test, and count their effects at its end. They must act the same way in every run.
// test must not call t.Parallel. Some runs of a correct handler end differently:
//   - Expect [Unknown] under dedupe.AtMostOnce, or if a step is declined. A decline after a crash does not prove that
//     the interrupted request had no effect.
//   - If your handler falls back from a step that fails, or does without it, expect that in the step's outage.
//
// # Mistakes that it finds
//
// With such counts, a run fails for:
//   - an effect before, between or after the steps, or in a handler without steps;
//   - a second effect in a step or in a consumer.Call, such as a write after the request;
//   - a write that bypasses the handler's transaction;
//   - a step that does not send its key, or whose name changes;
//   - a value that a step passes on in a variable, and not as its id;
//   - an early return that skips a step after a crash;
//   - a step's error that is dropped, or taken for a decline;
//   - a lookup function that always finds, never finds, or asks the wrong provider.
//
// It also calls each lookup function with a key that was never sent, and fails the test if that key is found.
// A step that is unsafe to repeat fails the test if it makes its HTTP request with the handler's context, and not with
// its own. That needs a real request, such as one to an httptest server.
//
// # Mistakes that it finds only with your help
//
//   - A second effect in a step, if your fakes ignore their context. Nothing can stop a step between two such calls.
//     Use an httptest server, or let each fake return ctx.Err() before it acts.
//   - A misclassified error: a timeout marked NotCommitted, a retry inside a step, Unavailable for a bad request,
//     or a lookup function that takes an error for "not found". Let your fake fail.
//   - A loop over a list that is not in the message, above all if its iterations are named by position. Let your fake's
//     list change its order between two reads.
//   - A wrong choice of key or tenant. Send a duplicate, an equal order, and another customer's order with that key.
//
// # Mistakes that it cannot see
//
//   - An effect after the last step under dedupe.AtMostOnce. It repeats only when an operator allows a retry.
//   - A wrong maxLatency in reconcile.Lookup or keyTTL in dedupe.SameKey, or any other way in which the provider
//     differs from your fake.
//   - A fault that needs two crashes, two workers, a deploy or a lost record.
//   - A reliance on deferred calls, or on variables outside the handler. The crash is a [runtime.Goexit], so both
//     outlast it.
//   - A request with an unrelated context, such as context.Background. It does harm only when your client repeats it.
//   - A payment that itself uses provider.ReadOnly. Nothing then stops your client from repeating that request.
//   - An outbox message that your broker would reject.
func EveryCrash(t *testing.T, test func(t *testing.T, w *Worker)) {
	t.Helper()
	baseline := &faultInjector{}
	var began, ended bool
	passed := t.Run("no crash", func(t *testing.T) {
		began = true
		defer func() { ended = true }()
		baseline.runTest(t, test)
	})
	switch {
	case !began: // The flag -run has chosen one crash, but only this run can tell the points.
		baseline.runTest(t, test)
	case !ended:
		t.Fatal("consumertest: call t.Parallel before EveryCrash, not inside it")
	case !passed:
		return
	}
	if len(baseline.visited) == 0 {
		t.Fatal("consumertest: there is no point to crash at; call w.Run with a message that the handler gets")
	}
	for i, at := range baseline.visited {
		t.Run(at.String(), func(t *testing.T) {
			c := &faultInjector{target: at, visitsToSkip: countFaultPointVisits(baseline.visited[:i], at)}
			c.runTest(t, test)
			if countFaultPointVisits(c.visited, at) <= c.visitsToSkip && !at.nondeterministic {
				t.Errorf("consumertest: this run did not come to its %s, but passed %q; "+
					"make your fakes and reset your tables inside the test, so that all runs begin alike",
					at.fault, c.visited)
			}
		})
	}
}

// A faultKind is what goes wrong at a point.
type faultKind string

const (
	faultCrash        faultKind = "crash"
	faultOutage       faultKind = "outage"
	faultLostResponse faultKind = "lost response"
)

// A faultPoint is a moment of a run at which a fault can strike.
type faultPoint struct {
	fault            faultKind
	location         string
	nondeterministic bool // It depends on the user's libraries, so another run may not pass it.
}

func (p faultPoint) String() string { return string(p.fault) + " " + p.location }

func countFaultPointVisits(points []faultPoint, p faultPoint) (n int) {
	for _, other := range points {
		if other == p {
			n++
		}
	}
	return n
}

// faultInjector follows one run of a test from point to point. At most one fault strikes in a run.
type faultInjector struct {
	target       faultPoint // zero in the run without a fault
	visitsToSkip int        // how often the run passes that point before the fault strikes

	mu      sync.Mutex
	visited []faultPoint
}

func (f *faultInjector) runTest(t *testing.T, test func(*testing.T, *Worker)) {
	w := New(t)
	w.faults = f
	test(t, w)
}

// shouldInject notes a point, and reports whether its fault strikes now.
func (f *faultInjector) shouldInject(p faultPoint, message int) bool {
	if f == nil || p.location == "" {
		return false
	}
	if message > 1 {
		p.location = fmt.Sprintf("in message %d %s", message, p.location)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.visited = append(f.visited, p)
	return p == f.target && countFaultPointVisits(f.visited, p) == f.visitsToSkip+1
}

// faultPointsAroundWrite names the points before and after a write to the store, or returns "" for no point. A lease
// renewal has none: a timer causes it, so the rerun that should crash there might never reach it.
func faultPointsAroundWrite(old, next store.Record) (before, after string) {
	was, _ := old.InterruptedStep()
	step, _ := next.InterruptedStep()
	switch running := next.State == store.StateInProgress; {
	case running && next.Lease.Owner != old.Lease.Owner:
		return "before the claim", "after the claim"
	case running && (step.Name == "" || step == was):
		return "", ""
	case running:
		return faultPointBeforeStep(old, next, step.Name), "in step " + step.Name + " before its request"
	case old.State == store.StateInProgress:
		return "after the handler has returned", "after the outcome is saved"
	case old.HasUnsentMessages():
		return "after the outbox messages are sent", "after the sending is saved"
	case old.State == store.StateUnknown && next.State == store.StateUnknown:
		return "", "before the lookup"
	case old.State == store.StateUnknown:
		return "after the lookup", "after the lookup's result is saved"
	}
	return "", "after the record became " + next.State.String()
}

// faultPointBeforeStep names the point before a step's start is recorded.
// The same write saves the end of the step before it.
func faultPointBeforeStep(old, next store.Record, step string) string {
	for i, record := range next.Steps {
		if record.Name != step && (i >= len(old.Steps) || record.State != old.Steps[i].State) {
			return "between the steps " + record.Name + " and " + step
		}
	}
	return "before step " + step
}
