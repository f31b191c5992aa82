package oncall_test

import (
	"errors"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
)

// Both callers filter first, so only this test shows that the batch checks for itself. It has no route to send on.
func TestABatchRefusesLettersThatMustStay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fate oncall.Fate
		in   oncall.Include
		want error
	}{
		{oncall.FateStays, oncall.Include{Failed: true, Invalid: true}, dedupe.ErrNotAllowed},
		{oncall.FateFailed, oncall.Include{Invalid: true}, dedupe.ErrNotAllowed},
		{oncall.FateInvalid, oncall.Include{Failed: true}, dedupe.ErrNotAllowed},
		{oncall.FateFailed, oncall.Include{Failed: true}, operator.ErrIncomplete},
	} {
		letter := oncall.Letter{Fate: c.fate}
		err := new(oncall.Batch).Redrive(t.Context(), letter, operator.Actor{Name: "ann"}, c.in)
		if !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
