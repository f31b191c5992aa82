package strip_test

import (
	"testing"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/internal/strip"
)

func TestResponseOfAFailureIsNotKeptForEver(t *testing.T) {
	t.Parallel()
	if !strip.Allowed(store.Record{State: store.StateFailed, Result: &store.Result{Status: 402}}) {
		t.Error("the result of a failure that never expires cannot be removed")
	}
}
