package consumertest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/store"
)

// EveryCrash runs test once without a crash, and then once for each point at which the worker could have crashed. In
// each of these subtests, [Worker.Run] meets that one fault, and goes on as the next worker would.
//
//	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
//		bank := &fakeBank{}
//		w.Run(config(bank), consumertest.Message("refund-17", refund))
//		if bank.Refunds != 1 {
//			t.Errorf("got %d refunds, want 1", bank.Refunds)
//		}
//	})
//
// It crashes before and after each write to the store, and during and after each step. Further runs lose the response
// to each commit, and let each step return dedupe.Unavailable once, without calling its function.
//
// Make your fake providers inside test, and count their side effects at its end. They must act the same way in every
// run, and test must not call t.Parallel. A correct handler can end as [Unknown]: under dedupe.AtMostOnce, or if a step
// is declined after a crash.
//
// # What it finds
//
// With such counts, it finds a side effect outside a step or a transaction, a step that does not send its downstream
// key, a step's error that is dropped, and a lookup function that always or never finds. Three kinds of mistakes need
// your help:
//
//   - Two side effects in one step. Use an httptest server, or let each fake return ctx.Err() before it acts.
//   - An error that is wrapped wrongly, such as a timeout in dedupe.NotCommitted. Let your fake fail after it has paid.
//   - A wrong key or tenant. Send a duplicate, an equal order, and another customer's order with the same key.
//
// # What it cannot find
//
//   - Any way in which the provider differs from your fake, such as a wrong keyTTL or maxLatency.
//   - What your client returns while the provider is down. Test that against a closed httptest server: a refused
//     connection counts as a possible payment, unless you pass it to provider.Error.
//   - A fault that needs two crashes, two workers, a deploy or a lost record.
//   - A payment that uses provider.ReadOnly or an unrelated context, so that your HTTP client may repeat it.
//   - A reliance on deferred calls or on memory. The crash is a [runtime.Goexit], so both outlast it.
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
	faultUnavailable  faultKind = "injected Unavailable"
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
