package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// The claim's PutItem succeeds but its response is lost, so the SDK's retry fails the condition check. The worker must
// recognize the existing claim as its own.
// Reported elsewhere: a retried conditional write collided with its own first attempt.
// https://github.com/aws/aws-sdk-java/issues/2667
func TestWorkerRecognizesOwnClaimAfterLostResponse(t *testing.T) {
	for _, lost := range []int{1, 2, 3, 5} { // enough to exercise both the SDK's retries and the engine's
		t.Run(fmt.Sprint(lost, " lost"), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				drop := awstest.DropResponse("PutItem")
				drop.Times = lost
				h.aws.server.Inject(drop)
				id := h.aws.sendKeyed("k", `{"amount":1}`)
				h.RunWorkerFor(30 * time.Second)
				h.WantRuns("k", 1)
				es := h.EventsFor(id)
				if len(es) != 1 || es[0].Outcome != outcome.Claimed || es[0].Disposition != queue.Acked {
					t.Errorf("got %+v, want a single delivery that is claimed and acked", es)
				}
				if rec := h.aws.wantState(keyOf("k"), store.StateCompleted); rec.Retry.Attempt != 1 {
					t.Errorf("got %d attempts, want 1", rec.Retry.Attempt)
				}
				h.aws.wantEmpty()
			})
		})
	}
}

// An expired item that TTL has not yet deleted is treated as absent. When two workers compete for its key, one of them
// replaces it in a single write.
// Reported elsewhere: TTL ran late, so expired items were still found.
// https://github.com/pallets-eco/flask-session/issues/240
func TestExpiredItemIsReplacedBeforeTTLDeletesIt(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		day := 24 * time.Hour
		h.aws.sendKeyed("k", `{"amount":1}`)
		h.RunWorkerFor(time.Second)
		elapse(29*day + time.Minute) // the window, plus margins and rounding
		if rec, err := engine.FromClient(h.NewConsumer().Dedupe()).Load(t.Context(), keyOf("k")); err != nil ||
			rec.State != store.StateAbsent {
			t.Errorf("Load returned %s, %v, want an absent record", rec.State, err)
		}
		if rec := h.aws.record(keyOf("k")); rec.State != store.StateCompleted {
			t.Fatalf("the item is %s, want the completed item to still exist", rec.State)
		}
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "again", wait(ctx, time.Second)
		}
		h.aws.sendKeyed("k", `{"amount":2}`) // The key may now be used for a different request.
		h.aws.sendKeyed("k", `{"amount":2}`)
		one, two := h.StartWorker(), h.StartWorker()
		elapse(time.Minute)
		one.Stop()
		two.Stop()
		h.WantRuns("k", 2)
		rec := h.aws.wantState(keyOf("k"), store.StateCompleted)
		if rec.Retry.Attempt != 1 || rec.Result == nil || string(rec.Result.Body) != `"again"` {
			t.Errorf("record %+v, want a new one", rec)
		}
		h.aws.wantEmpty()
	})
}

// A record keeps deduplicating messages until the last second of the window.
func TestRecordDeduplicatesUntilEndOfWindow(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.access.WaitTime = time.Second // Keep polls short, because shutdown waits for them.
		h.aws.sendKeyed("k", `{"amount":1}`)
		h.RunWorkerFor(time.Second)
		elapse(29*24*time.Hour - 2*time.Second)
		h.aws.sendKeyed("k", `{"amount":1}`)
		h.RunWorkerFor(time.Second)
		h.WantRuns("k", 1)
		h.aws.wantEmpty()
	})
}

// Another program writes expires_at in milliseconds, which puts it 50,000 years in the future. The worker rejects the
// value and requeues the message with an error that mentions the attribute, while other keys are unaffected. Once the
// item is deleted, the message runs.
func TestInvalidExpiryBlocksOnlyItsOwnKey(t *testing.T) {
	withAWS(t, func(t *testing.T, r *harness) {
		r.aws.sendKeyed("bad", `{"amount":1}`)
		r.RunWorkerFor(time.Second)
		table, id := aws.String(table), &types.AttributeValueMemberS{Value: keyOf("bad").StoreID()}
		_, err := r.aws.dynamo.UpdateItem(t.Context(), &dynamodb.UpdateItemInput{
			TableName: table, Key: map[string]types.AttributeValue{"id": id},
			UpdateExpression: aws.String("SET expires_at = :ms"),
			ExpressionAttributeValues: map[string]types.AttributeValue{
				":ms": &types.AttributeValueMemberN{Value: "1796126400123"},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		again := r.aws.sendKeyed("bad", `{"amount":1}`)
		w := r.StartWorker()
		for i := range 30 {
			r.aws.sendKeyed(fmt.Sprint("k", i), `{"amount":1}`)
			elapse(10 * time.Second)
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
		r.WantRuns("bad", 1)
		e := r.FirstEvent(again)
		if e.Disposition != queue.Nacked || e.Err == nil || !strings.Contains(e.Err.Error(), "expires_at") {
			t.Errorf("got %+v, want it requeued with an error about expires_at", e)
		}
		if h := w.Health(); !h.Ready() || len(r.aws.left()) != 1 {
			t.Errorf("health %+v and %d messages left, want a ready worker and 1 message", h, len(r.aws.left()))
		}
		_, err = r.aws.dynamo.DeleteItem(t.Context(), &dynamodb.DeleteItemInput{
			TableName: table, Key: map[string]types.AttributeValue{"id": id},
		})
		if err != nil {
			t.Fatal(err)
		}
		elapse(time.Hour)
		w.Stop()
		r.WantRuns("bad", 2)
		r.aws.wantEmpty()
	})
}

// Each operation has its own partition key. The table throttles 30% of writes, in bursts that outlast the SDK's
// retries, and every operation must still run once.
// Reported elsewhere: all operations shared one partition key, which was throttled.
// https://github.com/aws-powertools/powertools-lambda-typescript/issues/3781
func TestTableThrottlingDoesNotConsumeAttempts(t *testing.T) {
	basetest.SkipIfShort(t)
	withAWS(t, func(t *testing.T, h *harness) {
		const messages = 300
		n := 0
		throttled := awstest.Throttle("PutItem")
		throttled.Match = func(awstest.Call) bool {
			n++
			return n/9%10 < 3 // Nine consecutive failures exhaust the combined SDK and engine retries.
		}
		h.aws.server.Inject(throttled)
		ids := map[string]bool{}
		for i := range messages {
			h.aws.sendKeyed(fmt.Sprint("k", i), `{"amount":1}`)
			ids[keyOf(fmt.Sprint("k", i)).StoreID()] = true
		}
		if len(ids) != messages {
			t.Errorf("%d partition keys for %d operations", len(ids), messages)
		}
		h.RunWorkerFor(2 * time.Hour)
		for i := range messages {
			h.WantRuns(fmt.Sprint("k", i), 1)
			if rec := h.aws.record(keyOf(fmt.Sprint("k", i))); rec.Retry.Attempt != 1 {
				t.Errorf("k%d: got %d attempts, want 1", i, rec.Retry.Attempt)
			}
		}
		// A repeatedly throttled message is requeued when its handoff timeout, at least 7.5 s, expires.
		heldTooLong := func(e consumer.Event) bool { return e.Requeued && e.Duration >= 7500*time.Millisecond }
		if n := len(slices.DeleteFunc(slices.Clone(h.Events), heldTooLong)); n != messages {
			t.Errorf("%d messages were settled %d times, want once each", messages, n)
		}
		h.aws.wantEmpty()
	})
}

// If the table is missing at startup, Run fails before receiving any messages, and its error includes the table name
// and region.
// Reported elsewhere: a missing table was ignored, and everything ran without protection.
// https://github.com/useautumn/autumn/pull/2551
func TestMissingTableFailsStartup(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.dropTable()
		h.aws.server.ResetCalls()
		err := h.NewConsumer().Run(t.Context())
		if err == nil || !strings.Contains(err.Error(), table) || !strings.Contains(err.Error(), "eu-west-1") {
			t.Errorf("Run returned %v, want an error that mentions the table and region", err)
		}
		if n := h.aws.server.CallCount("ReceiveMessage"); n != 0 {
			t.Errorf("%d ReceiveMessage calls, want none", n)
		}
	})
}

func TestMissingQueueFailsStartup(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.queue += "-missing"
		err := h.NewConsumer().Run(t.Context())
		if !errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), "work-missing") {
			t.Errorf("Run returned %v, want ErrMisconfigured with the queue name", err)
		}
	})
}

// While the worker is running, the table is deleted or access to it is revoked.
func TestWorkerStopsPollingWhileTableIsInaccessible(t *testing.T) {
	for _, denied := range []bool{false, true} {
		t.Run(map[bool]string{false: "removed", true: "access denied"}[denied], func(t *testing.T) {
			withAWS(t, func(t *testing.T, r *harness) {
				w := r.StartWorker()
				r.aws.sendKeyed("before", `{"amount":1}`)
				elapse(time.Second)
				fix := r.breakTable(denied)
				elapse(time.Second)
				for i := range 12 {
					r.aws.sendKeyed(fmt.Sprint("k", i), `{"amount":1}`)
				}
				r.aws.server.ResetCalls()
				elapse(10 * time.Minute)
				if h := w.Health(); h.Ready() || h.StoreErr == nil || !strings.Contains(h.StoreErr.Error(), table) {
					t.Errorf("health %+v, want it not ready, with the cause", h)
				}
				if got := r.IDsInRunOrder(); len(got) != 1 {
					t.Errorf("ran %q, want no new runs while the table is unavailable", got)
				}
				if n := r.aws.server.CallCount("ReceiveMessage"); n > 3 {
					t.Errorf("%d ReceiveMessage calls in ten minutes, want polling to stop", n)
				}
				if n := r.aws.server.CallCount("GetItem"); n > 90 {
					t.Errorf("%d probes in ten minutes, want the worker to back off", n)
				}
				for _, m := range r.aws.left() {
					if m.ReceiveCount > 1 {
						t.Errorf("message %s was received %d times, want at most once", m.ID, m.ReceiveCount)
					}
				}
				if len(r.aws.left()) != 12 || len(r.aws.deadLetters()) != 0 {
					t.Errorf("%d messages left and %d dead letters, want all kept",
						len(r.aws.left()), len(r.aws.deadLetters()))
				}
				fix()
				elapse(5 * time.Minute)
				if h := w.Health(); !h.Ready() {
					t.Errorf("health %+v, want it ready again", h)
				}
				w.Stop()
				for i := range 12 {
					r.WantRuns(fmt.Sprint("k", i), 1)
				}
				r.aws.wantEmpty()
			})
		})
	}
}

func (h *harness) breakTable(denied bool) (fix func()) {
	if !denied {
		h.aws.dropTable()
		return h.aws.makeTable
	}
	puts := h.aws.server.Inject(awstest.FailBefore("PutItem", http.StatusBadRequest, "AccessDeniedException"))
	gets := h.aws.server.Inject(awstest.FailBefore("GetItem", http.StatusBadRequest, "AccessDeniedException"))
	return func() { puts(); gets() }
}
