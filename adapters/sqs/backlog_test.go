package sqs_test

import (
	"fmt"
	"testing"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/broker/backlogcheck"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestNothingWaitsOnlyIfEachMessageHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, h *harness) {
		h.sendMany(3)
		s := h.open(adapter.Config{})
		for unknown, want := range map[int]bool{2: true, 3: false, 4: true} { // With 4, another queue has some of them.
			got := backlogcheck.MayHaveBacklog(t.Context(), s, unknown)
			basetest.WantEqual(t, fmt.Sprintf("backlog with %d unknown outcomes", unknown), got, want)
		}
	})
}
