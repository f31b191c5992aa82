package sandbox

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// sandboxBank pays every request, and gives each payment its own id.
type sandboxBank struct {
	ids                map[string]string // by reference
	payments, searches int
}

func (b *sandboxBank) refund(_ context.Context, reference string, _ Refund) (string, error) {
	b.payments++
	b.ids[reference] = "re_" + strconv.Itoa(b.payments)
	return b.ids[reference], nil
}

func (b *sandboxBank) find(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	b.searches++
	id, found = b.ids[q.DownstreamKey]
	return id, found, nil
}

func TestSandboxSamplePaysAndFindsEachRefund(t *testing.T) {
	fake := &sandboxBank{ids: map[string]string{}}
	newBank = func(_, _ string) bank { return fake }
	*sandboxCharge = "ch_1"
	t.Setenv("SANDBOX_SECRET", "sk_test_fake")
	synctest.Test(t, TestSandbox)
	if fake.payments != 11 || fake.searches != 23 {
		t.Errorf("got %d payments and %d searches, want 11, each searched for twice, and one unused key",
			fake.payments, fake.searches)
	}
}
