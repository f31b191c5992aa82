package pgtable

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

func TestWaitersShareNextSuccessfulConfirmationPerServer(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		servers []string // the server used by each caller that arrives during the first round
		rounds  []error  // the result of each confirmation round
	}{
		"a round in progress is not shared": {[]string{"a"}, []error{nil, nil}},
		"callers share the next round":      {[]string{"a", "a", "a"}, []error{nil, nil}},
		"a failed round is not shared":      {[]string{"a", "a", "a"}, []error{nil, context.Canceled, nil}},
		"each server needs its own round":   {[]string{"a", "b"}, []error{nil, nil, nil}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var r replicationWaiter
				standby, running := make(chan error), 0
				for _, server := range append([]string{"a"}, c.servers...) {
					go func() {
						var own error
						confirm := func() error { running++; own = <-standby; running--; return own }
						if err := r.await(t.Context(), server, confirm); !errors.Is(err, own) {
							t.Errorf("got error %v, want %v", err, own)
						}
					}()
					synctest.Wait()
				}
				for i, result := range c.rounds {
					if running != 1 {
						t.Fatalf("round %d: got %d concurrent confirmations, want 1", i+1, running)
					}
					standby <- result
					synctest.Wait()
				}
				if running != 0 {
					t.Errorf("got more than %d rounds", len(c.rounds))
				}
			})
		})
	}
}
