package reconcile_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
)

func TestProbeEndsAHoldEvenIfAnotherGroupRetriesIt(t *testing.T) {
	t.Parallel()
	withOutage(t, lookupRecovery, func(o *outage) {
		o.fail()
		recovery := lookupRecovery(o.bank.lookup)
		o.client = dedupetest.NewClient(o.t, o.records, recovery, dedupe.Config{ReconcileGroup: "the renamed queue"})
		o.run(6 * time.Minute)
		basetest.WantEqual(o.t, "payments", o.bank.payments(), burstSize)
	})
}

func TestRefundsThatOweNothingDoNotProlongAHold(t *testing.T) {
	t.Parallel()
	withOutage(t, lookupRecovery, func(o *outage) {
		pay(o.t, o.client, o.bank, "before the outage")
		for id := range burstSize {
			makeUnknown(o.t, o.client, id)
			time.Sleep(15 * time.Second)
			dedupetest.RunHandler(o.t.Context(), claim(o.t, o.client, burstSize+id).Operation,
				inStep(func(_ context.Context, key string) (string, error) { return key, nil }))
			time.Sleep(15 * time.Second)
		}
		pay(o.t, o.client, o.bank, "after the outage")
		o.run(15 * time.Minute)
		basetest.WantEqual(o.t, "payments", o.bank.payments(), burstSize+2)
	})
}
