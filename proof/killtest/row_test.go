package killtest_test

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/killpoint"
	"github.com/claimonce/claimonce/internal/testkit/psp"
)

// A row says where a worker is killed, and what is there when another worker has done the rest.
type row struct {
	worker
	kill            // zero if the provider has a fault
	then     kill   // where the next process is killed while it reconciles; zero: nowhere
	declines bool   // the provider declines the last step; points 7 and 8 are then around the write of that outcome
	fault    fault  // of the provider in the last step; 0: none
	how      string // for people

	holds   int // effects of the first of two steps
	effect  int // effects of the last step, or entries in the application's table
	runs    int // attempts of the record
	voids   int // generation of the record: how often its keys were voided
	sent    int // outgoing messages, repeats with the same id included
	answers int // how often a person answers
	end     ending
}

// A fault is a way in which the provider does not answer in time.
type fault int

const (
	timeout fault = iota + 1 // it has paid, and the answer comes when the client has given up
	late                     // the request comes when the client has given up, and within the maximum latency
	tooLate                  // the request comes after the reconciler has asked
)

// String is how the row is named, and what the page says.
func (f fault) String() string { return [...]string{"none", "timeout", "late", "too-late"}[f] }

// word is what makes the provider fail so.
func (f fault) word() string { return [...]string{"", "-timeout", "-late", "-late"}[f] }

// hold is how long the provider holds a request or an answer back.
func (f fault) hold() time.Duration {
	if f == tooLate {
		return 20 * time.Second
	}
	return psp.DefaultHold
}

// ending is what becomes of the operation.
type ending string

const (
	completed ending = "completed"
	failed    ending = "failed"    // and its message is a dead letter
	undecided ending = "unknown"   // and on the operators' list, its message a dead letter
	halfDone  ending = "half done" // the same, but the record is retryable
)

// env is the value of [killpoint.Env] for a kill.
func (r row) env(k kill) string {
	n := max(k.step, 1)
	if k.point == killpoint.BeforeMark && !r.marksFirst() {
		n-- // The first step has no mark.
	}
	return k.point.String() + ":" + strconv.Itoa(n)
}

// at names the first kill, with the given words before its step's number.
func (r row) at(words string) string {
	if r.steps < 2 || r.step == 0 {
		return r.point.String()
	}
	return r.point.String() + words + strconv.Itoa(r.step)
}

// where is the row's event, for people.
func (r row) where() string {
	switch {
	case r.fault == timeout:
		return "nowhere: the payment is made, and its answer comes after the client's time-out"
	case r.fault == late:
		return "nowhere: the request arrives and pays after the client's time-out, within the maximum latency"
	case r.fault == tooLate:
		return "nowhere: the request arrives after the reconciler has asked"
	case r.then.point != 0:
		return fmt.Sprintf("%v, after a kill at %s", r.then.point, r.at(" of step "))
	case r.declines:
		return r.point.String() + ", the payment declined"
	}
	return r.at(" of step ")
}

// String names the row's test.
func (r row) String() string {
	name := fmt.Sprintf("%s/%s/%s/%d/", r.name, r.recovery, cmp.Or(r.kind, "transaction"), r.steps)
	switch {
	case r.fault != 0:
		return name + r.fault.String()
	case r.then.point != 0:
		return name + r.at("-") + "-then-" + r.then.point.String()
	case r.declines:
		name += "declined-"
	}
	return name + r.at("-")
}
