package operator_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

func TestDecisionSurvivesOnlyRetriesThatSayNothingNew(t *testing.T) {
	t.Parallel()
	refused, timedOut := dedupe.Unavailable(errDown), dedupe.Unavailable(context.DeadlineExceeded)
	for name, c := range map[string]struct {
		before, after []error // what the steps return, before and after the person has looked
		want          error
	}{
		"another refusal":           {[]error{refused}, []error{refused}, nil},
		"half done, and refused":    {[]error{nil, refused}, []error{nil, refused}, nil},
		"a step has finished":       {[]error{refused}, []error{nil, refused}, store.ErrConflict},
		"a success":                 {[]error{refused}, []error{nil}, store.ErrConflict},
		"a first doubt":             {[]error{refused}, []error{timedOut}, store.ErrConflict},
		"a doubt after the inquiry": {[]error{timedOut}, []error{timedOut}, store.ErrConflict},
	} {
		d := &operator.Desk{Ledger: must(dedupe.NewLedger(memory.New(), dedupe.Config{})), Trail: &audit.Memory{}}
		attemptSteps(t, d, c.before)
		seen := must(d.Ledger.Load(t.Context(), key))
		attemptSteps(t, d, c.after)
		fail := operator.Decision{Verb: operator.VerbFail, By: ann, Revision: seen.Revision}
		if _, err := d.Decide(t.Context(), seen, fail); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

// attemptSteps runs an attempt with one step for each outcome.
func attemptSteps(t *testing.T, d *operator.Desk, outcomes []error) {
	t.Helper()
	_, _ = dedupe.Do(t.Context(), d.Ledger, key, []byte(`{}`), dedupe.SameKey(24*time.Hour),
		func(ctx context.Context, op *dedupe.Operation) (id string, err error) {
			for i, outcome := range outcomes {
				id, err = dedupe.Step(ctx, op, []string{"hold", "pay"}[i],
					func(context.Context, string) (string, error) { return "id", outcome })
			}
			return id, err
		})
}
