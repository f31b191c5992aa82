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
		mode dedupe.Mode
		err  error
		want dedupe.Next
	}{
		{dedupe.Rerun, errors.New("timeout"), dedupe.NextRetry},
		{dedupe.Reconcile, dedupe.Permanent(errors.New("declined")), dedupe.NextDeadLetter},
		{dedupe.Reconcile, nil, dedupe.NextDeadLetter}, // a redelivery
	} {
		l := ledgertest.NewLedger(t, records, dedupe.Config{OnAbandoned: step.mode})
		reply, err := dedupe.Do(t.Context(), l, ledgertest.Key, []byte(ledgertest.Body),
			func(context.Context, *dedupe.Operation) (string, error) { return "", step.err })
		if reply.Next != step.want || errors.Is(err, dedupe.ErrOutcomePending) != (i > 0) {
			t.Errorf("call %d: got Next %d and %v, want Next %d", i, reply.Next, err, step.want)
		}
	}
}
