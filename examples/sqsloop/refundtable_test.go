package main

import (
	"cmp"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func (h *harness) do() (dedupe.Reply[string], error) {
	key := dedupe.Key{Operation: "refund", ID: "order-1"}
	return dedupe.Do(h.t.Context(), h.dedupe, key, []byte("{}"), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) { return h.payOnce(ctx, op, refund{}) })
}

func TestRefundTableCatchesDuplicateAfterRecordExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, own, paidUnder := newHarness(t, ""), &memoryRefundTable{}, []string{}
		h.refunds = own
		h.pay = func(_ context.Context, key string, _ refund) (string, error) {
			paidUnder = append(paidUnder, key)
			return "re_1", nil
		}
		for range 2 {
			if got, err := h.do(); err != nil || got.Skipped || got.Value != "re_1" {
				t.Fatalf("got %+v and %v, want re_1 from the handler", got, err)
			}
			time.Sleep(365 * 24 * time.Hour) // The record expires.
		}
		if got := own.row("order-1"); len(paidUnder) != 1 || got != (row{paidUnder[0], "re_1"}) {
			t.Errorf("got payment keys %q and row %+v, want one payment and a row with its key and ID", paidUnder, got)
		}
	})
}

// lossyRefundTable saves the refund ID but loses the response to that write.
type lossyRefundTable struct {
	memoryRefundTable

	lost error
}

func (t *lossyRefundTable) saveRefundID(ctx context.Context, key, refundID string) error {
	return cmp.Or(t.memoryRefundTable.saveRefundID(ctx, key, refundID), t.lost)
}

func TestRetryThatFindsItsOwnRowCompletes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, own := newHarness(t, ""), &lossyRefundTable{}
		h.refunds = own
		for _, lost := range []error{context.DeadlineExceeded, nil} {
			own.lost = lost
			if _, err := h.do(); !errors.Is(err, lost) || h.calls != 1 {
				t.Errorf("got %v and %d payments, want %v and 1", err, h.calls, lost)
			}
		}
	})
}
