package dedupe_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
)

func TestObservers(t *testing.T) {
	t.Parallel()
	var told []string
	f := func(name string) func(context.Context, dedupe.Observation) {
		return func(_ context.Context, o dedupe.Observation) { told = append(told, fmt.Sprint(name, o.Event)) }
	}
	dedupe.Observers(f("a "), nil, f("b "))(t.Context(), dedupe.Observation{Event: "claim"})
	if got := strings.Join(told, ", "); got != "a claim, b claim" {
		t.Errorf("told %s", got)
	}
}
