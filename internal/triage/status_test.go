package triage_test

import (
	"context"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/triage"
)

func TestOnlyAnOperationWithoutAnEffectIsAdvisedANewKey(t *testing.T) {
	t.Parallel()
	withBacklog(t, func(t *testing.T, b backlog) {
		b.attempt(job("caught"), dedupe.AtMostOnce(), dedupetest.HandlerSucceedingDespiteDecline)
		b.attempt(job("held"), dedupe.AtMostOnce(), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			_, _ = failsInStep(dedupe.Permanent(errDown), "reserve")(ctx, op)
			return "unpaid", nil
		})
		b.decline("resolved")
		b.insist("resolved", triage.ActionResolve)
		for id, unpaid := range map[string]bool{"caught": true, "held": false, "resolved": false} {
			rec := b.load(id)
			text := strings.Join(b.Advise(rec).Text, " ")
			if !strings.Contains(text, "declined the step “pay”") || strings.Contains(text, "took effect") {
				t.Errorf("%s: got %q, want the decline, and no claim of an effect", id, text)
			}
			phase := dedupe.PhaseOf(rec)
			if strings.Contains(text, "send its request") != unpaid || (phase == dedupe.PhaseDeclined) != unpaid {
				t.Errorf("%s: got the phase %s and %q; want declined and a new key: %v", id, phase, text, unpaid)
			}
		}
	})
}
