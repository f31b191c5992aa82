package dynamo_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// timed is a store wrapper that reports how long each call takes. It embeds *dynamo.Store because the store.Store
// interface does not support transactions.
type timed struct {
	*dynamo.Store

	observe func(call string, took time.Duration) // must be safe for concurrent use
}

func (t timed) since(call string, start time.Time) { t.observe(call, time.Since(start)) }

func (t timed) Load(ctx context.Context, key store.Key) (store.Record, error) {
	defer t.since("Load", time.Now())
	return t.Store.Load(ctx, key)
}

func (t timed) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	defer t.since("CompareAndSwap", time.Now())
	return t.Store.CompareAndSwap(ctx, key, expect, next)
}

// CompareAndSwapWith commits the writes passed to dynamo.Tx, which bypass the wrapper's CompareAndSwap.
func (t timed) CompareAndSwapWith(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record, writes []types.TransactWriteItem,
) (store.Record, error) {
	defer t.since("CompareAndSwapWith", time.Now())
	return t.Store.CompareAndSwapWith(ctx, key, expect, next, writes)
}

// Describe wraps the List capability. Adding a List method to the wrapper would not work, because claimonce only calls
// the function that Describe returns.
func (t timed) Describe() store.Capabilities {
	caps := t.Store.Describe()
	list := caps.List
	caps.List = func(ctx context.Context, q store.Query) (store.Page, error) {
		defer t.since("List", time.Now())
		return list(ctx, q)
	}
	return caps
}

// This example wraps a store to time its reads, writes, transactions and List calls.
func ExampleStore_wrapper() {
	ctx := context.Background()
	_, table := emulatedTables(ctx) // On AWS, use dynamo.Table("claimonce").
	records := timed{Store: table, observe: func(call string, _ time.Duration) { fmt.Println(call) }}
	client, err := dedupe.NewClient(records, dedupe.Config{Transactional: true})
	if err != nil {
		log.Fatal(err)
	}
	key := dedupe.Key{Operation: "book", ID: "entry-1"}
	handler := func(_ context.Context, op *dedupe.Operation) (string, error) { return book(op, "acc-1", "12.50") }
	if _, err := dedupe.Do(ctx, client, key, []byte("12.50"), dedupe.AtLeastOnce(), handler); err != nil {
		log.Fatal(err)
	}
	if _, err := dedupe.StatusOf[string](ctx, client, key); err != nil {
		log.Fatal(err)
	}
	if _, err := records.Describe().List(ctx, store.Query{}); err != nil { // A reconciler makes this call.
		log.Fatal(err)
	}
	// Output:
	// CompareAndSwap
	// CompareAndSwapWith
	// Load
	// List
}
