//go:build integration

package lambda_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/store"
)

func TestEachRefundIsPaidOnceWithEventSourceMapping(t *testing.T) {
	t.Parallel()
	for _, fifo := range []bool{false, true} {
		for _, reports := range []bool{false, true} {
			t.Run(fmt.Sprintf("fifo=%t,ReportBatchItemFailures=%t", fifo, reports), func(t *testing.T) {
				t.Parallel()
				h := newHarness(t, fifo)
				h.deploy(reports)
				h.payThroughFaults(func() {})
			})
		}
	}
}

func TestEachRefundIsPaidOnceOnRuntimeEmulator(t *testing.T) {
	t.Parallel()
	h := newHarness(t, false)
	h.payThroughFaults(h.startEmulator().poll)
}

func TestScheduledInvocationCompletesRefundWithoutRedelivery(t *testing.T) {
	t.Parallel()
	h := newHarness(t, false)
	e := h.startEmulator()
	h.send(killedAfterPaying)
	h.waitFor("the crash", func() bool { e.poll(); return h.bank.hasInjected(killedAfterPaying) })
	h.waitFor("a scheduled run to complete the record", func() bool { // The queue is no longer polled.
		e.invoke(object{"detail-type": "Scheduled Event", "source": "aws.events"})
		return h.state(killedAfterPaying) == store.StateCompleted
	})
	if got := h.bank.paid(); len(got) != 1 {
		t.Errorf("got payments %q, want one", got)
	}
}

// payThroughFaults injects every fault and checks that each refund is paid once. Each fault gets its own batch, because
// otherwise one crash could mask the next fault.
func (h *harness) payThroughFaults(poll func()) {
	rounds := [][]string{{"plain", "plain", "declined", unavailableOnce, "declined", "last"}}
	faults := []string{killedAfterPaying, killedBeforePaying, noResponse, frozenAfterPaying}
	for i, fault := range faults {
		rounds = append(rounds, []string{fmt.Sprint("before-", i), fault, fault, fmt.Sprint("after-", i), "plain"})
	}
	var want []string
	for _, orders := range rounds {
		h.send(orders...)
		h.waitFor("an empty queue after "+strings.Join(orders, ", "), func() bool { poll(); return h.isEmpty() })
		for _, order := range orders {
			if order != "declined" && !slices.Contains(want, order) {
				want = append(want, order)
			}
		}
		h.wantPaid(want)
	}
	for _, fault := range append(faults, unavailableOnce) {
		// Another process may finish the refund before the emulator has killed the frozen one.
		h.waitFor("the fault "+fault, func() bool { return h.bank.hasInjected(fault) })
	}
	if got := h.deadLetters(); !slices.Equal(got, []string{"declined"}) || h.state("declined") != store.StateFailed {
		h.Errorf("got dead letters for %q and a %s record, want only the failed decline", got, h.state("declined"))
	}
}

// wantPaid checks that exactly the given orders were paid and completed. On a FIFO queue, it also checks their
// sequence.
func (h *harness) wantPaid(want []string) {
	got := h.bank.paid()
	if !h.fifo {
		got, want = slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))
	}
	if !slices.Equal(got, want) {
		h.Fatalf("got payments %q, want %q", got, want)
	}
	for _, order := range want {
		if got := h.state(order); got != store.StateCompleted {
			h.Fatalf("%s: record is %s after the queue drained, want completed", order, got)
		}
	}
}
