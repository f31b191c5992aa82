package engine_test

import (
	"context"
	"errors"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// No reconciler answers for a decline that follows an attempt in doubt, so waiting would only use up the deliveries.
func TestDoDeadLettersADeclineInDoubt(t *testing.T) {
	t.Parallel()
	records := ledgertest.NewRegister()
	for i, step := range []struct {
		recovery dedupe.Recovery
		err      error
		want     dedupe.Next
	}{
		{dedupe.AtLeastOnce(), errors.New("timeout"), dedupe.NextRetry},
		{dedupe.AtMostOnce(), dedupe.Permanent(errors.New("declined")), dedupe.NextDeadLetter},
		{dedupe.AtMostOnce(), nil, dedupe.NextDeadLetter}, // a redelivery
	} {
		l := ledgertest.NewLedger(t, records, step.recovery, dedupe.Config{})
		reply, err := ledgertest.Do(t.Context(), l, ledgertest.Key, []byte(ledgertest.Body),
			func(context.Context, *dedupe.Operation) (string, error) { return "", step.err })
		if reply.Next != step.want || errors.Is(err, dedupe.ErrOutcomePending) != (i > 0) {
			t.Errorf("call %d: got Next %d and %v, want Next %d", i, reply.Next, err, step.want)
		}
	}
}
