package store_test

import (
	"context"
	"fmt"
	"log"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A logged store prints each write. It embeds the store that it wraps, and so keeps its traits.
type logged struct{ store.Store }

func (l logged) Swap(ctx context.Context, key store.Key, expect store.Expect, next store.Record) (store.Record, error) {
	fmt.Println("writing", next.State)
	return l.Store.Swap(ctx, key, expect, next)
}

// Describe is needed only to change a trait.
func (l logged) Describe() store.Traits {
	traits := l.Store.Describe()
	traits.Name += ", logged"
	return traits
}

// A wrapper adds logging to any store.
func ExampleStore() {
	records := logged{memory.New()}
	ledger, err := dedupe.NewLedger(records, dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	send := func(context.Context, *dedupe.Operation) (string, error) { return "sent", nil }
	key := dedupe.Key{Operation: "mail", ID: "welcome-ann"}
	if _, err := dedupe.Do(context.Background(), ledger, key, []byte(`{}`), dedupe.AtLeastOnce(), send); err != nil {
		log.Fatal(err)
	}
	traits := records.Describe()
	fmt.Printf("%s: lists=%t\n", traits.Name, traits.List != nil)
	// Output:
	// writing in_progress
	// writing completed
	// memory, logged: lists=true
}

// The first step has taken effect, and the second has lost its answer.
func ExampleRecord() {
	ledger, err := dedupe.NewLedger(memory.New(), dedupe.Config{})
	if err != nil {
		log.Fatal(err)
	}
	payout := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		reserve := func(context.Context, string) (string, error) { return "hold_1", nil }
		if _, err := dedupe.Step(ctx, op, "reserve", reserve); err != nil {
			return "", err
		}
		transfer := func(context.Context, string) (string, error) { return "", context.DeadlineExceeded }
		return dedupe.Step(ctx, op, "transfer", transfer)
	}
	key := store.Key{Operation: "payout", ID: "p-1"}
	_, _ = dedupe.Do(context.Background(), ledger, key, []byte(`{}`), dedupe.AtMostOnce(), payout)

	rec, err := ledger.Load(context.Background(), key)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s: half done=%t in doubt=%t\n", rec.State, rec.HalfDone(), rec.InDoubt())
	if step, ok := rec.Interrupted(); ok {
		fmt.Println("ask the provider about", step.Step, "with the key", rec.DownstreamKeys(step.Step)[0])
	}
	// Output:
	// unknown: half done=true in doubt=true
	// ask the provider about transfer with the key 0f84f939-86b0-4fc7-b42c-05180de8e8ec
}
