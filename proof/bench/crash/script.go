// Package crash counts the payments that a contender repeats or loses when its workers are killed.
//
// A [Trial] sends one contender the refunds of a script, and kills its worker with SIGKILL where the script says. The
// provider and the queue live outside the worker, so the counts rest on nothing that the worker believes.
package crash

import "fmt"

// A Mishap is what the script does to one refund. It happens once: later attempts run undisturbed.
type Mishap int

// The mishaps.
const (
	None               Mishap = iota
	KilledBeforeCall          // the handler has begun, and has not called the provider yet
	KilledBeforeAnswer        // the provider has paid, and has not answered yet
	KilledAfterAnswer         // the handler has the answer, and has not returned yet
	SentTwice                 // the producer sends the message twice in a row, and nobody is killed
)

// Mishaps lists all mishaps.
func Mishaps() []Mishap {
	return []Mishap{None, KilledBeforeCall, KilledBeforeAnswer, KilledAfterAnswer, SentTwice}
}

func (m Mishap) String() string {
	return [...]string{
		"undisturbed", "killed before the call", "killed before the answer", "killed after the answer", "sent twice",
	}[m]
}

// Kills reports whether the mishap costs a worker its life.
func (m Mishap) Kills() bool { return m != None && m != SentTwice }

// A Refund is one payment that must be made exactly once.
type Refund struct {
	Charge string // names the refund in its message and on the statement, and is its idempotency key
	Mishap Mishap
}

// Script returns n refunds for each mishap, in the order in which they are sent.
//
// Those that are sent twice come after the last kill. So one process sees both copies, and a contender that remembers
// keys only in memory gets credit for that.
func Script(n int) []Refund {
	var script []Refund
	add := func(m Mishap) {
		script = append(script, Refund{Charge: fmt.Sprintf("ch_%04d", len(script)+1), Mishap: m})
	}
	for range n {
		add(None)
		add(KilledBeforeCall)
		add(KilledBeforeAnswer)
		add(KilledAfterAnswer)
	}
	for range n {
		add(SentTwice)
	}
	return script
}
