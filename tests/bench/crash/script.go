// Package crash counts the payments that a contender repeats or loses when its workers are killed. A contender is one
// of the consumer programs that the benchmark compares.
//
// A [Trial] sends one contender the refunds of a script, and kills its worker with SIGKILL where the script says. The
// provider and the queue live outside the worker, so the counts don't depend on the worker's own reports.
package crash

import "fmt"

// A Fault is what the script does to one refund. It happens once: later attempts run undisturbed.
type Fault int

// The faults.
const (
	NoFault              Fault = iota
	KilledBeforeCall           // the handler has started, and has not called the provider yet
	KilledBeforeResponse       // the provider has paid, and has not responded yet
	KilledAfterResponse        // the handler has the response, and has not returned yet
	SentTwice                  // the producer sends the message twice in a row, and nobody is killed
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
	Charge string // names the refund in its message and on the statement, and is its idempotency key
	Fault  Fault
}

// ScriptedRefunds returns n refunds for each fault, in the order in which they are sent.
//
// Those that are sent twice come after the last kill. So one process sees both copies, and a contender that remembers
// keys only in memory gets credit for that.
func ScriptedRefunds(n int) []Refund {
	var script []Refund
	add := func(m Fault) {
		script = append(script, Refund{Charge: fmt.Sprintf("ch_%04d", len(script)+1), Fault: m})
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
