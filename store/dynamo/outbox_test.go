package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A record does not expire while it has unsent messages. Once they are sent, it must expire, because the messages may
// contain customer data.
func TestRecordExpiresOnlyAfterMessagesAreSent(t *testing.T) {
	t.Parallel()
	reply := store.OutboxMessage{To: "replies", Body: []byte("done")}
	large := store.Result{Body: []byte(randomBody(1, 5000))}
	runs := func(t *testing.T, client *dedupe.Client, key store.Key,
		before func(*dedupe.Operation) error,
	) store.Record {
		t.Helper()
		set := dedupetest.RunHandler(t.Context(), wantClaim(t, client, key, `{}`, outcome.Claimed).Operation,
			func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
				return large, errors.Join(outbox.Send(ctx, op, reply), before(op))
			})
		if set.Err != nil || !set.Record.HasUnsentMessages() {
			t.Fatalf("got state %v, error %v; want a completed record with an unsent message", set.State, set.Err)
		}
		return set.Record
	}
	plain := func(*dedupe.Operation) error { return nil }
	for name, completed := range map[string]func(*testing.T, txHarness, *dedupe.Client, store.Key) store.Record{
		"by the original attempt": func(t *testing.T, _ txHarness, client *dedupe.Client, key store.Key) store.Record {
			return runs(t, client, key, plain)
		},
		"by a duplicate": func(t *testing.T, _ txHarness, client *dedupe.Client, key store.Key) store.Record {
			runs(t, client, key, plain)
			return wantClaim(t, client, key, `{}`, outcome.Skipped).Record
		},
		"in a transaction": func(t *testing.T, r txHarness, client *dedupe.Client, key store.Key) store.Record {
			return runs(t, client, key, func(op *dedupe.Operation) error { return dynamo.Tx(op, r.add("s-1")) })
		},
		"by an operator": func(t *testing.T, _ txHarness, client *dedupe.Client, key store.Key) store.Record {
			run(t, engine.WrapOpaque[dedupe.Operation](wantClaim(t, client, key, `{}`, outcome.Claimed).Operation),
				store.Result{},
				dedupe.Unknown(errPlain))
			result := &store.Result{Body: large.Body, OutboxMessages: []store.OutboxMessage{reply}}
			seen := dedupetest.LoadRecord(t.Context(), client, key)
			rec, err := dedupetest.Resolve(t.Context(), client, seen, "ann", "found it", store.StateCompleted,
				result)
			if err != nil {
				t.Fatal(err)
			}
			return rec
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newTxHarness(t)
				sender := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return nil })
				client, key := newDedupeClient(t, r.store, dedupe.Config{Sender: sender}), keyOf(t)
				rec := completed(t, r, client, key)
				if kept, all := r.countNonExpiring(t); kept != all {
					t.Errorf("%d of %d items expire before the message is sent, want none", all-kept, all)
				}
				advance(time.Hour)
				if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false); err != nil {
					t.Fatal(err)
				}
				if kept, all := r.countNonExpiring(t); kept != 0 || all != 1 {
					t.Errorf("%d of %d items never expire, want 0 of 1", kept, all)
				}
				advance(6*24*time.Hour + 23*time.Hour) // Advance to shortly before the record expires.
				if got := replayedBody(t, client,
					wantClaim(t, client, key, `{}`, outcome.Skipped)); got != string(large.Body) {
					t.Errorf("replayed %d bytes, want the %d that were returned", len(got), len(large.Body))
				}
			})
		})
	}
}

// countNonExpiring returns the number of items that have no expiry and the total number of items.
func (h harness) countNonExpiring(t *testing.T) (lasting, all int) {
	t.Helper()
	out, err := h.client.Scan(t.Context(), &dynamodb.ScanInput{TableName: &h.table})
	if err != nil {
		t.Fatal(err)
	}
	for _, it := range out.Items {
		if it["expires_at"] == nil {
			lasting++
		}
	}
	return lasting, len(out.Items)
}

// The result and the outbox messages are stored in the same item. Near the size limit, the result body may be omitted,
// but the operation must still complete, send every message, and have room to mark the messages as sent.
func TestMessagesSurviveAResultThatFillsTheItem(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	message := store.OutboxMessage{To: "replies", Body: make([]byte, engine.MaxOutboxBytes-100)}
	h, sent := newHarness(t), 0
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		sent = len(batch.Messages[0].Body)
		return nil
	})
	client := newDedupeClient(t, h.store, dedupe.Config{MaxResultBytes: 1 << 20, Sender: sender})
	leftOut := func(size int) bool {
		key := store.Key{Operation: "refund", ID: fmt.Sprint(size)}
		dedupetest.RunHandler(t.Context(), wantClaim(t, client, key, `{}`, outcome.Claimed).Operation,
			func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
				return store.Result{Body: make([]byte, size)}, outbox.Send(ctx, op, message)
			})
		sent = 0
		rec, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), h.load(t, key), true)
		if err != nil || rec.State != store.StateCompleted || rec.HasUnsentMessages() || sent != len(message.Body) {
			t.Fatalf("a body of %d bytes: got %v, %v and %d bytes sent, want all sent", size, rec.State, err, sent)
		}
		omitted := rec.Result.Omitted == store.OmittedTooLarge
		if got := len(rec.Result.Body); omitted && got != 0 || !omitted && got != size {
			t.Fatalf("a body of %d bytes: %d bytes were stored, want the whole body or OmittedTooLarge", size, got)
		}
		return omitted
	}
	// The binary search exercises both sides of the boundary: the largest body that fits and the smallest that does
	// not.
	if first := sort.Search(dynamo.ItemLimit, leftOut); first <= 256<<10 || first == dynamo.ItemLimit {
		t.Errorf("smallest omitted body is %d bytes, want between the default MaxResultBytes and the item size limit",
			first)
	}
}
