package rules_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	records "github.com/claimonce/claimonce/store/memory"
)

// A preview writes nothing. It shows the same result, or the same refusal, as the real decision.
func TestPreviewSaysWhatTheDecisionDoes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(noon))
		for _, s := range startStates() {
			for _, ev := range []rules.Event{
				rules.Resolve{To: store.StateCompleted, Operator: "ann", Reason: "seen"},
				rules.Resolve{To: store.StateRetryable, Operator: "ann", Reason: "seen"},
				rules.Override{Action: rules.ActionAllowRetry, Operator: "ann", Reason: "seen", Resend: "ann"},
				rules.Override{Action: rules.ActionForget, Operator: "ann", Reason: "seen", Resend: "ann"},
				rules.Override{Action: rules.ActionDismiss, Operator: "ann", Reason: "seen"},
			} {
				reg := records.New()
				l, err := dedupe.NewLedger(reg, dedupe.Config{})
				if err != nil {
					t.Fatal(err)
				}
				rec := s.rec
				rec.Schema, rec.Revision = store.SchemaVersion, "r1"
				if rec.State != store.StateAbsent {
					if _, err := reg.Swap(t.Context(), rec.Key, store.AbsentAt(noon), rec); err != nil {
						t.Fatal(err)
					}
				}
				previewed, ferr := decision.Preview(l, rec, ev)
				if now, err := reg.Load(t.Context(), rec.Key); err != nil || now.State != s.rec.State ||
					now.Revision != "r1" && s.rec.State != store.StateAbsent {
					t.Fatalf("%s, %s: got %+v, %v after looking ahead, want nothing written",
						s.name, ev.Name(), now, err)
				}
				var done store.Record
				switch e := ev.(type) {
				case rules.Resolve:
					done, err = decision.Resolve(t.Context(), l, rec, e.Operator, e.Reason, e.To, nil)
				case rules.Override:
					done, err = decision.Override(t.Context(), l, rec, e)
				}
				if (err == nil) != (ferr == nil) ||
					err != nil && (err.Error() != ferr.Error() || !errors.Is(ferr, rules.ErrRefused)) {
					t.Errorf("%s, %s: previewed %v, done %v", s.name, ev.Name(), ferr, err)
				}
				if previewed.State != done.State || !previewed.ExpiresAt.Equal(done.ExpiresAt) ||
					previewed.NeedsAttention != done.NeedsAttention {
					t.Errorf("%s, %s: previewed %+v, done %+v", s.name, ev.Name(), previewed, done)
				}
			}
		}
	})
}
