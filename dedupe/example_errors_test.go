package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// The error that a step returns decides whether a retry calls the provider again.
func Example_errors() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	payTwice := func(order string, failure error) {
		key, calls := dedupe.Key{Tenant: "acme", Operation: "charge", ID: order}, 0
		charge := func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "charge", func(context.Context, string) (string, error) {
				calls++
				return "", failure
			})
		}
		for range 2 {
			_, err = dedupe.Do(context.Background(), client, key, []byte(`{"cents":4200}`), dedupe.AtMostOnce(), charge)
		}
		fmt.Printf("%s: calls=%d failed=%t unknown=%t\n",
			order, calls, errors.Is(err, dedupe.ErrFailed), errors.Is(err, dedupe.ErrOutcomeUnknown))
	}

	payTwice("order-1", dedupe.Permanent(errors.New("card declined")))   // The failure is stored.
	payTwice("order-2", dedupe.NotCommitted(errors.New("rate limited"))) // Nothing happened, so it runs again.
	payTwice("order-3", errors.New("timeout"))                           // The card may have been charged.
	// Output:
	// order-1: calls=1 failed=true unknown=false
	// order-2: calls=2 failed=false unknown=false
	// order-3: calls=1 failed=false unknown=true
}

// Every attempt gets the same downstream key, so the provider can recognize the retry.
func ExampleSameKey() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	paid := map[string]bool{} // the provider's records
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "pay-back", func(_ context.Context, downstreamKey string) (string, error) {
			if paid[downstreamKey] {
				return "re_1", nil
			}
			paid[downstreamKey] = true
			return "", errors.New("the provider paid, but its response was lost")
		})
	}
	recovery := dedupe.SameKey(24 * time.Hour) // how long your provider remembers a key
	key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: "order-17"}
	for range 2 {
		reply, err := dedupe.Do(context.Background(), client, key, []byte(`{"cents":4200}`), recovery, refund)
		fmt.Printf("receipt=%q ok=%t payments=%d\n", reply.Value, err == nil, len(paid))
	}
	// Output:
	// receipt="" ok=false payments=1
	// receipt="re_1" ok=true payments=1
}

// The bank is rate limiting requests and specifies how long to wait before retrying.
func ExampleRetryAfter() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
			return "", dedupe.RetryAfter(dedupe.Unavailable(errors.New("too many requests")), 90*time.Second)
		})
	}
	key := dedupe.Key{Operation: "refund", ID: "order-17"}
	reply, _ := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(), refund)
	fmt.Println(reply.Action, reply.RetryAfter)
	// Output: retry 1m30s
}

// This bank caches rejections by idempotency key, so the retry needs a new key.
func ExampleRetryWithNewKey() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	rejectedKey := ""
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(_ context.Context, downstreamKey string) (string, error) {
			if rejectedKey == "" || rejectedKey == downstreamKey {
				rejectedKey = downstreamKey
				return "", dedupe.RetryWithNewKey(errors.New("the account is locked for a moment"))
			}
			return "re_1", nil
		})
	}
	key := dedupe.Key{Operation: "refund", ID: "order-17"}
	for range 2 {
		reply, err := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(), refund)
		fmt.Printf("receipt=%q ok=%t\n", reply.Value, err == nil)
	}
	// Output:
	// receipt="" ok=false
	// receipt="re_1" ok=true
}

// Unknown prevents retries, even under a recovery that would allow them.
func ExampleUnknown() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
			fmt.Println("calling the bank")
			return "", dedupe.Unknown(errors.New("the bank says: under manual review"))
		})
	}
	key := dedupe.Key{Operation: "refund", ID: "order-17"}
	for range 2 {
		_, err := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.SameKey(24*time.Hour), refund)
		fmt.Println("unknown:", errors.Is(err, dedupe.ErrOutcomeUnknown))
	}
	// Output:
	// calling the bank
	// unknown: true
	// unknown: true
}

// The customer is notified once, and only after the operation has been recorded as permanently failed.
func ExampleGiveUp() {
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	sorry := func(context.Context) error {
		fmt.Println("sorry, we could not pay your refund")
		return nil
	}
	refund := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "refund", func(context.Context, string) (string, error) {
			return "", dedupe.GiveUp(dedupe.NotCommitted(errors.New("the account is closed")), sorry)
		})
	}
	key := dedupe.Key{Operation: "refund", ID: "order-17"}
	for range 2 {
		_, err := dedupe.Do(context.Background(), client, key, []byte(`{}`), dedupe.AtMostOnce(), refund)
		if failed, ok := errors.AsType[*dedupe.FailedError](err); ok {
			fmt.Println(failed.Reason)
		}
	}
	// Output:
	// sorry, we could not pay your refund
	// the account is closed
	// the account is closed
}
