package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// What an operation is to send keeps its record, and the item beside it, from expiring. Once it is sent both expire,
// and nothing else is left: an item that stays is paid for, and holds what a customer was answered, for ever.
func TestNothingStaysOnceMessagesAreSent(t *testing.T) {
	t.Parallel()
	reply := dedupe.Outgoing{To: "replies", Body: []byte("done")}
	large := dedupe.Result{Body: []byte(noise(1, 5000))}
	runs := func(t *testing.T, l *dedupe.Ledger, key dedupe.Key, before func(*dedupe.Operation) error) dedupe.Record {
		t.Helper()
		set := want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation.Run(t.Context(),
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return large, errors.Join(outbox.Send(ctx, op, reply), before(op))
			}, dedupe.RunOptions{})
		if set.Err != nil || !set.Record.Undispatched() {
			t.Fatalf("settled as %v, %v; want it completed with a message to send", set.State, set.Err)
		}
		return set.Record
	}
	plain := func(*dedupe.Operation) error { return nil }
	for name, completed := range map[string]func(*testing.T, till, *dedupe.Ledger, dedupe.Key) dedupe.Record{
		"by its run": func(t *testing.T, _ till, l *dedupe.Ledger, key dedupe.Key) dedupe.Record {
			return runs(t, l, key, plain)
		},
		"by a duplicate": func(t *testing.T, _ till, l *dedupe.Ledger, key dedupe.Key) dedupe.Record {
			runs(t, l, key, plain)
			return want(t, l, key, `{}`, dedupe.OutcomeReplay).Record
		},
		"in a transaction": func(t *testing.T, r till, l *dedupe.Ledger, key dedupe.Key) dedupe.Record {
			return runs(t, l, key, func(op *dedupe.Operation) error { return dynamo.Together(op, r.add("s-1")) })
		},
		"by a reconciler": func(t *testing.T, _ till, l *dedupe.Ledger, key dedupe.Key) dedupe.Record {
			run(t, want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation, dedupe.Result{}, dedupe.Unknown(errPlain))
			c, err := reconcile.Take(t.Context(), l, key, reconcile.TakeOptions{})
			if err == nil {
				err = c.Send(t.Context(), reply)
			}
			if err != nil {
				t.Fatal(err)
			}
			rec, err := c.Resolve(t.Context(), dedupe.StateCompleted, &large, "")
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
				sender := outbox.SendFunc(func(context.Context, outbox.Dispatch) error { return nil })
				l, key := newLedger(t, r.store, dedupe.Config{Outbox: outbox.New(sender)}), keyOf(t)
				rec := completed(t, r, l, key)
				if kept, all := r.lasting(t); kept != all {
					t.Errorf("%d of %d items expire before the message is sent, want none", all-kept, all)
				}
				pass(time.Hour)
				if _, err := l.Dispatch(t.Context(), rec, false); err != nil {
					t.Fatal(err)
				}
				if kept, all := r.lasting(t); kept != 0 || all != 2 {
					t.Errorf("%d of %d items never expire, want none of 2", kept, all)
				}
				pass(6*24*time.Hour + 23*time.Hour) // until shortly before the record is forgotten
				if got := replayed(t, l, want(t, l, key, `{}`, dedupe.OutcomeReplay)); got != string(large.Body) {
					t.Errorf("replayed %d bytes, want the %d that were returned", len(got), len(large.Body))
				}
			})
		})
	}
}

// checkSent is the same for two ways, and every server: its own item of the result expires with the record.
func checkSent(t *testing.T, e env) {
	sender := outbox.SendFunc(func(context.Context, outbox.Dispatch) error { return nil })
	for _, replay := range []bool{false, true} {
		l, key := newLedger(t, e.store, dedupe.Config{Outbox: outbox.New(sender)}), keyOf(t)
		key.ID += fmt.Sprint(replay)
		set := want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation.Run(t.Context(),
			func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{Body: []byte(noise(1, 5000))}, outbox.Send(ctx, op, dedupe.Outgoing{To: "replies"})
			}, dedupe.RunOptions{})
		rec := set.Record
		if replay {
			rec = want(t, l, key, `{}`, dedupe.OutcomeReplay).Record
		}
		if _, err := l.Dispatch(t.Context(), rec, replay); err != nil {
			t.Fatal(err)
		}
		part, record := e.item(t, e.apart(t, key)), e.item(t, key.StoreID())
		got, want := fmt.Sprint(wireValue(t, part["expires_at"])), fmt.Sprint(wireValue(t, record["expires_at"]))
		if got != want || record["expires_at"] == nil {
			t.Errorf("sent by a duplicate %t: the result expires at %s, want with its record at %s", replay, got, want)
		}
	}
}

// A try of the completion that was lost on its way, and lands once the messages are sent, does not make its result stay
// for ever.
func TestLateCompletionKeepsNothingForEver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		claimed := sample(t, "claimed")
		r.put(t, dedupe.AbsentAt(noon), claimed)
		completed := claimed.Clone()
		completed.State, completed.Revision, completed.Outgoing, completed.LockedUntil = dedupe.StateCompleted,
			"rev-C", 1, noon
		completed.Result = &dedupe.Result{Body: []byte(noise(1, 5000)), Outgoing: []dedupe.Outgoing{{To: "replies"}}}
		expect := dedupe.AtRevision(claimed.Revision).ByOwner()
		r.put(t, expect, completed)
		sent := completed.Clone()
		sent.Revision, sent.DispatchedAt, sent.ExpiresAt = "rev-D", noon, noon.Add(time.Hour)
		r.put(t, dedupe.AtRevision(completed.Revision), sent)
		if _, err := r.store.Swap(t.Context(), completed.Key, expect, completed); !errors.Is(err, dedupe.ErrConflict) {
			t.Errorf("the late try: got %v, want a conflict", err)
		}
		if kept, all := r.lasting(t); kept != 0 || all != 2 {
			t.Errorf("%d of %d items never expire, want none of 2", kept, all)
		}
	})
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
