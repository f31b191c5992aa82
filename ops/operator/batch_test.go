package operator_test

import (
	"errors"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/operator"
)

// Both callers filter first, so only this test shows that the batch checks for itself. It has no route to send on.
func TestABatchRefusesLettersThatMustStay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fate operator.Fate
		in   operator.Include
		want error
	}{
		{operator.FateStays, operator.Include{Failed: true, Malformed: true}, dedupe.ErrRefused},
		{operator.FateFailed, operator.Include{Malformed: true}, dedupe.ErrRefused},
		{operator.FateRefused, operator.Include{Failed: true}, dedupe.ErrRefused},
		{operator.FateFailed, operator.Include{Failed: true}, operator.ErrIncomplete},
	} {
		letter := operator.Letter{Redrive: operator.Redrive{Fate: c.fate}}
		err := new(operator.Batch).Redrive(t.Context(), letter, operator.Actor{Name: "ann"}, c.in)
		if !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
