package doctest_test

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file runs the handler with which docs/migrating.md replaces an existing consumer.

// The old consumer has paid "old", and the first lookup of each refund fails. Each message arrives twice.
func TestLookupKeepsOldWorkFromRunningAgain(t *testing.T) {
	t.Parallel()
	for mode, recovery := range dedupetest.RecoveryByMode {
		synctest.Test(t, func(t *testing.T) {
			bank := &referenceProvider{paid: map[string]int{"old": 1}, asked: map[string]bool{}}
			q := memqueue.New(memqueue.Config{})
			for _, id := range []string{"old", "new", "old", "new"} {
				q.Send(memqueue.Message{
					Attributes: map[string]string{"Idempotency-Key": id}, Body: []byte(`{"Reference":"` + id + `"}`),
				})
			}
			config := consumer.Config{
				Operation: "refund", Source: q.Source(), Store: memstore.New(), Handler: refundUnlessPaid(bank),
				Recovery: recovery, Workers: 1,
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			if err := consumer.Run(ctx, config); err != nil {
				t.Fatal(err)
			}
			left := q.Len() + len(q.DeadLetters())
			if want := map[string]int{"old": 1, "new": 1}; !maps.Equal(bank.paid, want) || left != 0 {
				t.Errorf("%v: got payments %v and %d unacked messages, want %v and 0", mode, bank.paid, left, want)
			}
		})
	}
}

type OldRefund struct{ Reference string }

func refundUnlessPaid(bank *referenceProvider) consumer.Handler {
	return consumer.Call(func(ctx context.Context, downstreamKey string, r OldRefund) (string, error) {
		old, err := bank.FindRefund(provider.ReadOnly(ctx), r.Reference) // the reference that your old consumer sent
		if err != nil {
			return "", dedupe.NotCommitted(err)
		}
		if old != "" {
			return old, nil // Later duplicates are skipped.
		}
		return bank.Refund(ctx, downstreamKey, r)
	})
}

// referenceProvider pays every request, and finds refunds by the application's reference.
type referenceProvider struct {
	paid  map[string]int
	asked map[string]bool
}

func (p *referenceProvider) Refund(_ context.Context, key string, r OldRefund) (string, error) {
	p.paid[r.Reference]++
	return key, nil
}

func (p *referenceProvider) FindRefund(_ context.Context, reference string) (string, error) {
	if !p.asked[reference] {
		p.asked[reference] = true
		return "", errors.New("timeout")
	}
	if p.paid[reference] == 0 {
		return "", nil
	}
	return "re_" + reference, nil
}

// The guide shows this handler for a team that has only its old table.
func _(
	ctx context.Context, op *dedupe.Operation, r Refund, errFunctionDied error,
	formerRecord func(context.Context, Refund) (struct{ Status, RefundID string }, error),
	pay func(context.Context, string) (string, error),
) (string, error) {
	old, err := formerRecord(ctx, r) // GetItem with ConsistentRead
	switch {
	case err != nil:
		return "", dedupe.NotCommitted(err)
	case old.Status == "COMPLETED":
		return old.RefundID, nil // Later duplicates are skipped.
	case old.Status == "INPROGRESS":
		return "", dedupe.Unknown(errFunctionDied)
	}
	return dedupe.Step(ctx, op, "refund", pay)
}
