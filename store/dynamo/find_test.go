package dynamo_test

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/awstest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A worker that dies between its large result and its completion had returned without an error: the reconciler settles
// the operation with that result, asks nobody, and the result lives as long as its record.
func TestResultOfADeadOwnerSettlesItsOperation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		l, key, body := newLedger(t, r.store, dedupe.Config{OnAbandoned: dedupe.Reconcile}), keyOf(t), noise(1, 5000)
		gone := make(chan struct{})
		close(gone)
		op := want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation
		f := awstest.FailBefore("PutItem", 500, "InternalServerError")
		f.Match = ofRecords // from here on no write of the record lands: the process is dying
		remove := r.server.Inject(f)
		ctx, die := context.WithCancel(t.Context())
		op.Run(ctx, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			die()
			return dedupe.Result{Status: 201, Headers: map[string]string{"ETag": "7"}, Body: []byte(body)}, nil
		}, dedupe.RunOptions{})
		remove()
		pass(3 * 24 * time.Hour)
		c, err := reconcile.Take(t.Context(), l, key, reconcile.TakeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		rec, ok, err := c.ResolveReturned(t.Context())
		if err != nil || !ok || rec.State != dedupe.StateCompleted {
			t.Fatalf("got %v, %t, %v; want it completed", rec.State, ok, err)
		}
		pass(6 * 24 * time.Hour) // later than the dead owner would have let it expire
		a := want(t, l, key, `{}`, dedupe.OutcomeReplay)
		if got := replayed(t, l, a); got != body || a.Record.Result.Status != 201 {
			t.Errorf("replayed %d bytes, want what the handler had returned", len(got))
		}
		part := r.item(t, r.apart(t, key))
		got, want := wireValue(t, part["expires_at"]), wireValue(t, r.item(t, key.StoreID())["expires_at"])
		if !equalJSON(t, got, want) {
			t.Errorf("the result expires at %v, want with its record at %v", got, want)
		}
	})
}

// Nothing proves that a handler returned: no result, another owner's, one that was changed, or one that was only in a
// transaction.
func TestResultsThatProveNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r till) {
		claim, next, expect := r.claimed(t, "large")
		found := func(what string, rec dedupe.Record) {
			t.Helper()
			if res, ok, err := r.store.FindResult(t.Context(), rec); ok || err != nil {
				t.Errorf("%s: got %+v, %t, %v; want nothing", what, res, ok, err)
			}
		}
		found("none", claim)
		if _, err := r.swapWith(t, expect, next, r.add("s-1")); err != nil {
			t.Fatal(err)
		}
		found("in a transaction", claim)
		r.put(t, dedupe.AtRevision(next.Revision).ByOwner(),
			func() dedupe.Record { n := next.Clone(); n.Revision = "rev-Z"; return n }())
		if _, ok, err := r.store.FindResult(t.Context(), claim); !ok || err != nil {
			t.Errorf("got %t, %v; want the owner's", ok, err)
		}
		other := claim
		other.Owner = "own-Z"
		found("another owner's", other)
		part := r.item(t, r.apart(t, claim.Key))
		part["digest"] = &types.AttributeValueMemberB{Value: []byte("forged")}
		r.putItem(t, part)
		found("changed", claim)
	})
}

// What is written back with the note of where its result is keeps it, and writes nothing but the record.
func TestWritingBackKeepsWhatIsApart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		rec := sample(t, "large")
		r.put(t, dedupe.AbsentAt(noon), rec)
		back := r.load(t, rec.Key)
		back.Revision, back.DispatchedAt = "rev-D", noon
		r.requests(t, "written back", 1, func() { r.put(t, dedupe.AtRevision(rec.Revision), back) })
		want := rec.Clone()
		want.Revision, want.DispatchedAt = "rev-D", noon
		r.wantStored(t, rec.Key, want)
		for i, until := range []time.Time{rec.ExpiresAt.Add(time.Hour), {}} {
			before := r.load(t, rec.Key)
			next := before.Clone()
			next.Revision, next.ExpiresAt = fmt.Sprint("rev-", i), until
			r.put(t, dedupe.AtRevision(before.Revision), next)
			part, record := r.item(t, r.apart(t, rec.Key)), r.item(t, rec.Key.StoreID())
			if !reflect.DeepEqual(part["expires_at"], record["expires_at"]) {
				t.Errorf("until %v: the result expires at %v, its record at %v",
					until, part["expires_at"], record["expires_at"])
			}
		}
	})
}

// A write that can never be accepted ends the completion as rejected, and does not hold the lease until somebody mends
// it.
func TestDDB13_MalformedWriteIsRejected(t *testing.T) {
	t.Parallel()
	for name, w := range map[string]types.TransactWriteItem{
		"no table": {Put: &types.Put{Item: map[string]types.AttributeValue{}}},
		"expression": {
			Update: &types.Update{
				TableName:        aws.String("sales"),
				Key:              map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "x"}},
				UpdateExpression: aws.String("SET"),
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				l, key := newLedger(t, r.store, dedupe.Config{OnAbandoned: dedupe.Rerun, Transactional: true}), keyOf(t)
				op := want(t, l, key, `{}`, dedupe.OutcomeClaimed).Operation
				start := time.Now()
				set := op.Run(t.Context(), func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{}, dynamo.Together(op, w)
				}, dedupe.RunOptions{})
				if set.State != dedupe.StateReleased || set.Err != nil ||
					set.HandlerErr == nil || !strings.Contains(set.HandlerErr.Error(), "write") {
					t.Errorf("got %v, %v, %v; want it released with the reason", set.State, set.Err, set.HandlerErr)
				}
				if took := time.Since(start); took > 10*time.Second {
					t.Errorf("it took %v", took)
				}
			})
		})
	}
}
