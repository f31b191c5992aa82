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
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// Unsent messages keep their record from expiring. Once they are sent it must expire, because it holds what a customer
// was answered.
func TestNothingStaysOnceMessagesAreSent(t *testing.T) {
	t.Parallel()
	reply := store.Outgoing{To: "replies", Body: []byte("done")}
	large := store.Result{Body: []byte(noise(1, 5000))}
	runs := func(t *testing.T, l *dedupe.Ledger, key store.Key, before func(*dedupe.Operation) error) store.Record {
		t.Helper()
		set := ledgertest.Run(t.Context(), want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation,
			func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
				return large, errors.Join(outbox.Send(ctx, op, reply), before(op))
			})
		if set.Err != nil || !set.Record.Undispatched() {
			t.Fatalf("ended as %v, %v; want it completed with a message to send", set.State, set.Err)
		}
		return set.Record
	}
	plain := func(*dedupe.Operation) error { return nil }
	for name, completed := range map[string]func(*testing.T, till, *dedupe.Ledger, store.Key) store.Record{
		"by its run": func(t *testing.T, _ till, l *dedupe.Ledger, key store.Key) store.Record {
			return runs(t, l, key, plain)
		},
		"by a duplicate": func(t *testing.T, _ till, l *dedupe.Ledger, key store.Key) store.Record {
			runs(t, l, key, plain)
			return want(t, l, key, `{}`, dedupe.OutcomeReplay).Record
		},
		"in a transaction": func(t *testing.T, r till, l *dedupe.Ledger, key store.Key) store.Record {
			return runs(t, l, key, func(op *dedupe.Operation) error { return dynamo.Together(op, r.add("s-1")) })
		},
		"by a person": func(t *testing.T, _ till, l *dedupe.Ledger, key store.Key) store.Record {
			run(t, engine.As[dedupe.Operation](want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation), store.Result{},
				dedupe.Unknown(errPlain))
			answer := &store.Result{Body: large.Body, Outgoing: []store.Outgoing{reply}}
			seen := ledgertest.LookedAt(t.Context(), l, key)
			rec, err := admin.Resolve(t.Context(), l, seen, "ann", "found it", store.StateCompleted, answer)
			if err != nil {
				t.Fatal(err)
			}
			return rec
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newTill(t)
				sender := outbox.SendFunc(func(context.Context, store.Dispatch) error { return nil })
				l, key := newLedger(t, r.store, dedupe.Config{Sender: sender}), keyOf(t)
				rec := completed(t, r, l, key)
				if kept, all := r.lasting(t); kept != all {
					t.Errorf("%d of %d items expire before the message is sent, want none", all-kept, all)
				}
				pass(time.Hour)
				if _, err := ledgertest.Engine(l).Dispatch(t.Context(), rec, false); err != nil {
					t.Fatal(err)
				}
				if kept, all := r.lasting(t); kept != 0 || all != 1 {
					t.Errorf("%d of %d items never expire, want none of 1", kept, all)
				}
				pass(6*24*time.Hour + 23*time.Hour) // until shortly before the record is forgotten
				if got := replayed(t, l, want(t, l, key, `{}`, dedupe.OutcomeReplay)); got != string(large.Body) {
					t.Errorf("replayed %d bytes, want the %d that were returned", len(got), len(large.Body))
				}
			})
		})
	}
}

// lasting counts the items that never expire.
func (r rig) lasting(t *testing.T) (lasting, all int) {
	t.Helper()
	out, err := r.client.Scan(t.Context(), &dynamodb.ScanInput{TableName: &r.table})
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

// Result and messages share one item. Near its limit the body may be left out, but the operation completes, every
// message goes out, and the record still has room to say so.
func TestMessagesSurviveAResultThatFillsTheItem(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	message := store.Outgoing{To: "replies", Body: make([]byte, engine.MaxBytes-100)}
	r, sent := newRig(t), 0
	sender := outbox.SendFunc(func(_ context.Context, d store.Dispatch) error {
		sent = len(d.Messages[0].Body)
		return nil
	})
	l := newLedger(t, r.store, dedupe.Config{MaxResult: 1 << 20, Sender: sender})
	leftOut := func(size int) bool {
		key := store.Key{Operation: "refund", ID: fmt.Sprint(size)}
		ledgertest.Run(t.Context(), want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation,
			func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
				return store.Result{Body: make([]byte, size)}, outbox.Send(ctx, op, message)
			})
		sent = 0
		rec, err := ledgertest.Engine(l).Dispatch(t.Context(), r.load(t, key), true)
		if err != nil || rec.State != store.StateCompleted || rec.Undispatched() || sent != len(message.Body) {
			t.Fatalf("a body of %d bytes: got %v, %v and %d bytes sent, want all sent", size, rec.State, err, sent)
		}
		omitted := rec.Result.Omitted == store.OmittedTooLarge
		if got := len(rec.Result.Body); omitted && got != 0 || !omitted && got != size {
			t.Fatalf("a body of %d bytes: got %d stored, want all, or none and the reason", size, got)
		}
		return omitted
	}
	// The search tries the largest body that is kept, and the next larger one.
	if first := sort.Search(dynamo.ItemLimit, leftOut); first <= 256<<10 || first == dynamo.ItemLimit {
		t.Errorf("bodies are left out from %d bytes on, want between the default MaxResult and an item's size", first)
	}
}
