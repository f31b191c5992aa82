package firstrefund

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
)

// sandboxBank pays every request, and gives each payment its own id.
type sandboxBank struct {
	entries            map[string][]Entry // by reference
	payments, searches int
}

func (b *sandboxBank) Refund(_ context.Context, reference string, _ Refund) (Entry, error) {
	b.payments++
	entry := Entry{ID: "re_" + strconv.Itoa(b.payments), Status: "paid"}
	b.entries[reference] = append(b.entries[reference], entry)
	return entry, nil
}

func (b *sandboxBank) Search(_ context.Context, reference string) ([]Entry, error) {
	b.searches++
	return b.entries[reference], nil
}

func TestSandboxSamplePaysAndFindsEachRefund(t *testing.T) {
	bank := &sandboxBank{entries: map[string][]Entry{}}
	newBank = func(_, _ string) Bank { return bank }
	*sandboxCharge = "ch_1"
	t.Setenv("SANDBOX_SECRET", "sk_test_fake")
	synctest.Test(t, TestSandbox)
	if bank.payments != 11 || bank.searches != 23 {
		t.Errorf("got %d payments and %d searches, want 11, each searched for twice, and one unused key",
			bank.payments, bank.searches)
	}
}
