package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/directtest"
	contract "github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/dynamo"
)

// detours collects the calls that did not take the direct path.
type detours struct {
	mu  sync.Mutex
	err error
}

func (d *detours) watch(base aws.HTTPClient) aws.HTTPClient {
	return directtest.Watch(base, false, func(format string, args ...any) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.err = seen(format, args...)
	})
}

// directWrites runs an operation and its duplicate on the real store. The claim's first response is lost.
func directWrites(ctx context.Context, w *world) error {
	var d detours
	client := w.through(func(base aws.HTTPClient) aws.HTTPClient { return d.watch(&loser{base: base}) })
	store, err := dynamo.New(client, w.table.name, dynamo.Config{})
	if err != nil {
		return err
	}
	ledger, err := dedupe.NewLedger(store, dedupe.Config{})
	if err != nil {
		return err
	}
	key, runs := dedupe.Key{Operation: "verify", ID: "direct"}, 0
	count := func(context.Context, *dedupe.Operation) (int, error) {
		runs++
		return runs, nil
	}
	for range 2 {
		got, err := dedupe.Do(ctx, ledger, key, []byte(`{}`), dedupe.AtLeastOnce(), count)
		if err != nil {
			return err
		}
		if got.Value != 1 {
			return seen("got the result of run %d, want that of the first", got.Value)
		}
	}
	return d.err
}

// directMessages receives and deletes a message with the real source.
func directMessages(ctx context.Context, w *world) error {
	const body = `{"refund":"42 €"}`
	q, err := w.queue(ctx)
	if err != nil {
		return err
	}
	if _, err := q.send(ctx, body); err != nil {
		return err
	}
	var d detours
	client := sqs.New(w.sqs.Options(), func(o *sqs.Options) { o.HTTPClient = d.watch(o.HTTPClient) })
	source, err := adapter.New(client, q.url, adapter.Config{Visibility: time.Minute})
	if err != nil {
		return err
	}
	if err := errors.Join(ackOne(ctx, source, body), source.Close(ctx)); err != nil {
		return err
	}
	return d.err
}

func ackOne(ctx context.Context, source *adapter.Source, body string) error {
	got, err := source.Receive(ctx, 1)
	if err != nil {
		return err
	}
	if len(got) != 1 || string(got[0].Body) != body {
		return seen("got %d messages, want only the one that was sent, unchanged", len(got))
	}
	_, err = source.Settle(ctx, got[0], contract.Disposal{Disposition: contract.Acked})
	return err
}
