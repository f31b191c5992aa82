package reconcile_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
)

func TestLookupIsRepeatedAfterAShortRetryAfter(t *testing.T) {
	t.Parallel()
	const always = 1000
	for name, c := range map[string]struct {
		err                 error
		failures, wantCalls int64
		want                store.State
	}{
		"two seconds":        {dedupe.RetryAfter(errBankDown, 2*time.Second), 2, 3, store.StateRetryable},
		"a lasting limit":    {dedupe.RetryAfter(errBankDown, 2*time.Second), always, 4, store.StateUnknown},
		"beyond the timeout": {dedupe.RetryAfter(errBankDown, time.Minute), 1, 1, store.StateUnknown},
		"no delay":           {errBankDown, 1, 1, store.StateUnknown},
	} {
		withLaggingService(t, func(s *laggingService) {
			var calls atomic.Int64
			s.recovery = reconcile.Lookup(2*time.Minute, func(context.Context, reconcile.Query) (string, bool, error) {
				if calls.Add(1) <= c.failures {
					return "", false, c.err
				}
				return "found", true, nil
			})
			s.startReconciler()
			s.do(0)
			for calls.Load() == 0 {
				time.Sleep(time.Second / 2)
			}
			time.Sleep(time.Second)
			if calls.Load() != 1 {
				t.Errorf("%s: got %d calls before the delay had passed, want 1", name, calls.Load())
			}
			time.Sleep(20 * time.Second)
			if got := s.record(0).State; got != c.want || calls.Load() != c.wantCalls {
				t.Errorf("%s: got %v after %d calls, want %v after %d", name, got, calls.Load(), c.want, c.wantCalls)
			}
		})
	}
}
