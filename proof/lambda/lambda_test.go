//go:build integration

package lambda_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/store"
)

func TestEachRefundIsPaidOnceBehindAMapping(t *testing.T) {
	t.Parallel()
	for _, fifo := range []bool{false, true} {
		for _, reports := range []bool{false, true} {
			t.Run(fmt.Sprintf("fifo=%t,ReportBatchItemFailures=%t", fifo, reports), func(t *testing.T) {
				t.Parallel()
				r := newRig(t, fifo)
				r.deploy(reports)
				r.payThroughFaults(func() {})
			})
		}
	}
}

func TestEachRefundIsPaidOnceUnderAWSsEmulator(t *testing.T) {
	t.Parallel()
	r := newRig(t, false)
	r.payThroughFaults(r.startEmulator().poll)
}

func TestAScheduleCompletesARefundWhoseMessageIsGone(t *testing.T) {
	t.Parallel()
	r := newRig(t, false)
	e := r.startEmulator()
	r.send(killedAfterPaying)
	r.until("the crash", func() bool { e.poll(); return r.bank.hasInjected(killedAfterPaying) })
	r.until("a sweep to complete the record", func() bool { // Nobody polls any more.
		e.invoke(object{"detail-type": "Scheduled Event", "source": "aws.events"})
		return r.state(killedAfterPaying) == store.StateCompleted
	})
	if got := r.bank.paid(); len(got) != 1 {
		t.Errorf("got the payments %q, want one", got)
	}
}

// payThroughFaults gives each fault a round of its own. Otherwise one crash could hide the next fault.
func (r *rig) payThroughFaults(poll func()) {
	rounds := [][]string{{"plain", "plain", "declined", refusedOnce, "declined", "last"}}
	faults := []string{killedAfterPaying, killedBeforePaying, neverAnswered, frozenAfterPaying}
	for i, fault := range faults {
		rounds = append(rounds, []string{fmt.Sprint("before-", i), fault, fault, fmt.Sprint("after-", i), "plain"})
	}
	var want []string
	for _, orders := range rounds {
		r.send(orders...)
		r.until("an empty queue after "+strings.Join(orders, ", "), func() bool { poll(); return r.isEmpty() })
		for _, order := range orders {
			if order != "declined" && !slices.Contains(want, order) {
				want = append(want, order)
			}
		}
		r.wantPaid(want)
	}
	for _, fault := range append(faults, refusedOnce) {
		// Another process may finish the refund before the emulator has killed the frozen one.
		r.until("the fault "+fault, func() bool { return r.bank.hasInjected(fault) })
	}
	if got := r.deadLetters(); !slices.Equal(got, []string{"declined"}) || r.state("declined") != store.StateFailed {
		r.Errorf("got dead letters for %q and a %s record, want only the failed decline", got, r.state("declined"))
	}
}

// wantPaid checks the order only on a FIFO queue.
func (r *rig) wantPaid(want []string) {
	got := r.bank.paid()
	if !r.fifo {
		got, want = slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))
	}
	if !slices.Equal(got, want) {
		r.Fatalf("got the payments %q, want %q", got, want)
	}
	for _, order := range want {
		if got := r.state(order); got != store.StateCompleted {
			r.Fatalf("%s: got a %s record without a message, want a completed one", order, got)
		}
	}
}
