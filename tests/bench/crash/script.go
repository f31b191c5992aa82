// Package crash counts the payments that a contender duplicates or loses when its workers are killed. A contender is
// one of the consumer programs that the benchmark compares.
//
// A [Trial] sends a scripted sequence of refunds to one contender and kills its worker with SIGKILL at predefined
// points. The provider and the queue run outside the worker, so the counts don't depend on the worker's own reports.
//
// A [SlowTrial] adds concurrent handlers, late payments, search results that lag, idempotency keys that expire, and
// outages.
package crash

import "fmt"

// A Fault is a failure injected into the processing of one refund. It occurs only once, so retries run normally.
type Fault int

// Faults that a script can inject.
const (
	NoFault              Fault = iota
	KilledBeforeCall           // the handler has started but has not yet called the provider
	KilledBeforeResponse       // the provider has paid but has not yet responded
	KilledAfterResponse        // the handler has received the response but has not yet returned
	SentTwice                  // the producer sends the message twice in a row; no worker is killed
)

// Faults lists all faults.
func Faults() []Fault {
	return []Fault{NoFault, KilledBeforeCall, KilledBeforeResponse, KilledAfterResponse, SentTwice}
}

func (f Fault) String() string {
	return [...]string{
		"undisturbed", "killed before the call", "killed before the response", "killed after the response",
		"sent twice",
	}[f]
}

// KillsWorker reports whether the fault kills a worker.
func (f Fault) KillsWorker() bool { return f != NoFault && f != SentTwice }

// A Refund is one payment that must be made exactly once.
type Refund struct {
	Charge string // identifies the refund in messages and payments; also used as the idempotency key
	Fault  Fault
}

// ScriptedRefunds returns n refunds for each fault, in the order in which they are sent.
//
// The SentTwice refunds come after the last kill so that the same process sees both copies. This gives credit to
// contenders that deduplicate only in memory.
func ScriptedRefunds(n int) []Refund {
	var script []Refund
	add := func(f Fault) {
		script = append(script, Refund{Charge: fmt.Sprintf("ch_%04d", len(script)+1), Fault: f})
	}
	for range n {
		add(NoFault)
		add(KilledBeforeCall)
		add(KilledBeforeResponse)
		add(KilledAfterResponse)
	}
	for range n {
		add(SentTwice)
	}
	return script
}
