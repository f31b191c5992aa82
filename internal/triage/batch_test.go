package triage_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
)

func TestImportRateAllowsNoBurstAfterAStall(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d, _ := newClient(nil)
		resumeAt := time.Now().Add(8 * time.Second)
		var burst atomic.Int32
		d.AuditSink = sink(func(_ context.Context, e audit.Entry) error {
			if e.KeyHash == "" {
				return nil
			}
			time.Sleep(time.Until(resumeAt))
			if time.Since(resumeAt) < time.Second {
				burst.Add(1)
			}
			return nil
		})
		plan := triage.ImportPlan{NewKeys: lostKeys(30)}
		must(d.Import(t.Context(), plan, ann, triage.RateAndProgressOptions{PerSecond: 2}))
		if n := burst.Load(); n > 4 { // Two stalled keys and two new ones.
			t.Errorf("got %d keys in the second after the stall, want at most 4", n)
		}
	})
}
