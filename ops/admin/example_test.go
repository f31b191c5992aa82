package admin_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// Ann finds a refund with an unknown outcome and marks its step as completed. Bob saw the same record, but his decision
// is rejected because Ann changed the record first.
func Example() {
	ctx, key := context.Background(), dedupe.Key{Operation: "refund", ID: "order-17"}
	deduper, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	_, _ = dedupe.Do(ctx, deduper, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
				return "", errors.New("the provider timed out")
			})
		})

	client := &admin.Client{Dedupe: deduper, AuditSink: &audit.Memory{}}
	waiting, _, err := client.List(ctx, admin.Filter{})
	if err != nil {
		log.Fatal(err)
	}
	seen := waiting[0]
	fmt.Println(seen.State)

	ann := admin.Actor{Name: "ann", Reason: "the provider shows it"}
	rec, err := client.Decide(ctx, seen, admin.Decision{
		Action: admin.ActionResolve, Step: "refund", ProviderID: "re_91", By: ann, Revision: seen.Revision,
	})
	fmt.Println(rec.State, rec.Partial(), err) // The next delivery completes the operation.

	bob := admin.Actor{Name: "bob", Reason: "I cannot find it"}
	retry := admin.Decision{Action: admin.ActionAllowRetry, By: bob, Revision: seen.Revision}
	_, err = client.Decide(ctx, seen, retry)
	fmt.Println("too late:", errors.Is(err, store.ErrConflict))
	// Output:
	// unknown
	// retryable true <nil>
	// too late: true
}

// Show a decision's consequence before the operator confirms it.
func ExampleClient_Plan() {
	ctx, key := context.Background(), dedupe.Key{Operation: "refund", ID: "order-17"}
	deduper, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	_, _ = dedupe.Do(ctx, deduper, key, []byte(`{}`), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (string, error) {
			return "", errors.New("the provider timed out")
		})
	rec, err := (&admin.Client{Dedupe: deduper}).Load(ctx, key)
	if err != nil {
		log.Fatal(err)
	}

	client := &admin.Client{Dedupe: deduper}
	plan, err := client.Plan(rec, admin.Decision{Action: admin.ActionAllowRetry})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(plan.Before.State, "→", plan.After.State)
	fmt.Println(plan.Consequence)
	fmt.Println("can pay again:", plan.CanPayAgain)
	// Output:
	// unknown → retryable
	// The next message or request with this key runs.
	// can pay again: true
}
