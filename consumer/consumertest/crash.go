package consumertest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/store"
)

// EveryCrash runs test once without a crash, and then once for each point at which the worker could have crashed. In
// each of these subtests, [Worker.Run] hits that one fault and then continues as a replacement worker would.
//
//	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
//		bank := &fakeBank{}
//		w.Run(config(bank), consumertest.Message("refund-17", refund))
//		if bank.Refunds != 1 {
//			t.Errorf("got %d refunds, want 1", bank.Refunds)
//		}
//	})
//
// EveryCrash injects a crash before and after each store write, and during and after each step. Additional runs drop
// the response to each commit, and make each step return dedupe.Unavailable once without calling its function.
//
// Create your fake providers inside test, and count their side effects at the end. They must behave the same way in
// every run, and test must not call t.Parallel. Even a correct handler can end up as [Unknown] if it uses
// dedupe.AtMostOnce or if a step is declined after a crash. A run always fails if the handler's success is rejected,
// as when it ignores its last step's error.
//
// # What it finds
//
// If your test counts side effects, EveryCrash catches a side effect outside a step or transaction, a step that does
// not send its downstream key, an ignored step error, and a lookup function that always or never reports a match. Three
// kinds of mistakes require extra setup:
//
//   - Two side effects in one step. Use an httptest server, or have each fake check ctx.Err() before it acts and return
//     any error. That check works only on the step's own context, not on a derived one such as a timeout.
//   - A misclassified error, such as a timeout wrapped in dedupe.NotCommitted. Make your fake fail after it has paid.
//   - A wrong key or tenant. Send a duplicate, a separate order with identical details, and another customer's order
//     with the same key.
//
// # What it cannot find
//
//   - Any way in which the provider differs from your fake, such as a wrong keyTTL or maxLatency.
//   - What your client returns while the provider is down. Test that against a closed httptest server: a refused
//     connection counts as a possible payment, unless you pass it to provider.Error.
//   - A bug that needs a crash between two side effects outside steps, as in a consumer.Job.
//   - A bug that appears only with two crashes, two workers, a deploy or a lost record.
//   - A payment request that uses provider.ReadOnly or an unrelated context, which allows your HTTP client to retry it.
//   - Code that relies on deferred calls or in-memory state. Crashes are simulated with [runtime.Goexit], so deferred
//     calls still run and memory is preserved.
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
	case !began: // The -run flag skipped the baseline subtest, but it is needed to discover the fault points.
		baseline.runTest(t, test)
	case !ended:
		t.Fatal("consumertest: call t.Parallel before EveryCrash, not inside it")
	case !passed:
		return
	}
	if len(baseline.visited) == 0 {
		t.Fatal("consumertest: found no crash points; call w.Run with a message that reaches the handler")
	}
	for i, point := range baseline.visited {
		t.Run(point.String(), func(t *testing.T) {
			f := &faultInjector{target: point, visitsToSkip: countFaultPointVisits(baseline.visited[:i], point)}
			f.runTest(t, test)
			if countFaultPointVisits(f.visited, point) <= f.visitsToSkip && !point.nondeterministic {
				t.Errorf("consumertest: this run never reached its %s; it visited %q; "+
					"create your fakes and reset your tables inside the test, so that every run starts the same way",
					point.fault, f.visited)
			}
		})
	}
}

// A faultKind is a type of failure that can be injected.
type faultKind string

const (
	faultCrash        faultKind = "crash"
	faultUnavailable  faultKind = "injected Unavailable"
	faultLostResponse faultKind = "lost response"
)

// A faultPoint is a place in a run where a fault can be injected.
type faultPoint struct {
	fault            faultKind
	location         string
	nondeterministic bool // the point depends on the user's libraries, so another run may not reach it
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

// A faultInjector records the fault points that one test run visits, and injects at most one fault.
type faultInjector struct {
	target       faultPoint // where to inject the fault; zero in the baseline run
	visitsToSkip int        // number of visits to target before the one that triggers the fault

	mu      sync.Mutex
	visited []faultPoint
}

func (f *faultInjector) runTest(t *testing.T, test func(*testing.T, *Worker)) {
	w := New(t)
	w.faults = f
	test(t, w)
}

// shouldInject records a visit to p and reports whether the fault should be injected now.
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

// faultPointsAroundWrite returns the names of the fault points before and after a store write, or "" where there is
// none. Lease renewals have no fault points because they are driven by a timer, so a rerun might never reach them.
func faultPointsAroundWrite(old, next store.Record) (before, after string) {
	oldStep, _ := old.InterruptedStep()
	step, _ := next.InterruptedStep()
	switch running := next.State == store.StateInProgress; {
	case running && next.Lease.Owner != old.Lease.Owner:
		return "before the claim", "after the claim"
	case running && (step.Name == "" || step == oldStep):
		return "", ""
	case running:
		return faultPointBeforeStep(old, next, step.Name), "in step " + step.Name + " before its request"
	case old.State == store.StateInProgress:
		return "after the handler has returned", "after the outcome is saved"
	case old.HasUnsentMessages():
		return "after the outbox messages are sent", "after the outbox is marked as sent"
	case old.State == store.StateUnknown && next.State == store.StateUnknown:
		return "", "before the lookup"
	case old.State == store.StateUnknown:
		return "after the lookup", "after the lookup's result is saved"
	}
	return "", "after the record became " + next.State.String()
}

// faultPointBeforeStep returns the name of the fault point before the write that records the start of step. That write
// also records the result of the previous step, if any.
func faultPointBeforeStep(old, next store.Record, step string) string {
	for i, s := range next.Steps {
		if s.Name != step && (i >= len(old.Steps) || s.State != old.Steps[i].State) {
			return "between the steps " + s.Name + " and " + step
		}
	}
	return "before step " + step
}
