package dedupe_test

import (
	"context"
	"errors"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// The error of a nested operation says nothing about the outer handler's effect. The outer operation must neither rerun
// nor fail.
func TestVerdictOfAnInnerOperationIsNotTheOuters(t *testing.T) {
	for name, verdict := range map[string]func(error) error{
		"not committed": dedupe.NotCommitted, "permanent": dedupe.Permanent,
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
				inner := dedupe.Key{Operation: "mail", ID: "inner"}
				_, err := ledgertest.Do(t.Context(), l, key, hundred,
					func(ctx context.Context, op *dedupe.Operation) (receipt, error) {
						return ledgertest.InStep(ctx, op, "pay", func(ctx context.Context, _ string) (receipt, error) {
							_, err := ledgertest.Do(ctx, l, inner, []byte(`{"amount":1}`),
								func(context.Context, *dedupe.Operation) (receipt, error) {
									return receipt{}, verdict(errors.New("mail server says no"))
								})
							return receipt{}, err
						})
					})
				if !errors.Is(err, dedupe.ErrOutcomePending) {
					t.Errorf("got %v, want the outer outcome to be pending", err)
				}
				if rec, _ := l.Load(t.Context(), key); rec.State != store.StateUnknown {
					t.Errorf("the outer operation is %v, want unknown: it had begun", rec.State)
				}
			})
		})
	}
}

type angry struct{}

func (angry) MarshalJSON() ([]byte, error) { panic("no") }

// The effect has happened: a result that cannot be encoded is left out, whatever way it fails.
func TestResultWhoseEncodingPanicsIsOmitted(t *testing.T) {
	t.Parallel()
	if res := engine.JSONResult(angry{}); res.Omitted != store.OmittedNotEncodable || res.Body != nil {
		t.Errorf("got %+v, want an omitted result", res)
	}
}

// An operator's decision is refused if the record has changed since the operator read it.
func TestOperatorDecidesOnWhatWasSeen(t *testing.T) {
	ledgertest.InBubble(t, byMode["marked"], dedupe.Config{}, func(t *testing.T, ln *line, l *dedupe.Ledger) {
		ctx := t.Context()
		charge := func(ctx context.Context, op *dedupe.Operation) (receipt, error) {
			return ledgertest.InStep(ctx, op, "charge", func(context.Context, string) (receipt, error) {
				return receipt{}, errors.New("no answer")
			})
		}
		_, _ = ledgertest.Do(ctx, l, key, hundred, charge)
		old := lookedAt(ctx, l, key)
		if _, err := decision.Resolve(ctx, l, old, "ann", "looked", store.StateRetryable, nil); err != nil {
			t.Fatal(err)
		}
		_, _ = ledgertest.Do(ctx, l, key, hundred, charge) // unknown again, and this time it may have charged
		for name, err := range map[string]error{
			"resolve": second(decision.Resolve(ctx, l, old, "bob", "looked yesterday", store.StateRetryable, nil)),
			"override": second(decision.Override(ctx, l, old, rules.Override{
				Action: rules.ActionAllowRetry, Operator: "bob", Reason: "old", Resend: "bob",
			})),
		} {
			if !errors.Is(err, store.ErrConflict) {
				t.Errorf("%s on an old view: got %v, want ErrConflict", name, err)
			}
		}
		if rec := lookedAt(ctx, l, key); rec.State != store.StateUnknown {
			t.Errorf("the record is %v, want unknown", rec.State)
		}
	})
}

func second(_ store.Record, err error) error { return err }
