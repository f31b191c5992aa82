//go:build integration

package killtest_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/store"
)

// parallelism is the number of test cases that run in parallel. It can be high because they spend most of their time
// waiting for leases to expire.
const parallelism = "24"

func TestMain(m *testing.M) {
	flag.Parse()
	if err := flag.Set("test.parallel", parallelism); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// Each case kills a worker or makes its provider request time out, lets the operation recover, and checks the payments
// and the final record against the table.
func TestKillPoints(t *testing.T) {
	t.Parallel()
	place := newTestEnv(t)
	for _, r := range table() {
		t.Run(r.String(), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Minute)
			defer cancel()
			w := place.newHarness(t, r)
			w.send(ctx, t)
			for _, at := range []kill{r.kill, r.then} {
				if at.point != 0 {
					w.runUntilKilled(ctx, t, r.env(at))
				}
			}
			end := w.startHealthyWorker(t)
			rec := w.awaitOutcome(ctx, t)
			w.awaitDelayedRequests(ctx, t)
			end()
			w.checkExpectations(ctx, t, rec)
		})
	}
}

const key = "order-1"

func (h *harness) send(ctx context.Context, t *testing.T) {
	t.Helper()
	reference := "inv-1" + h.row.fault.referenceSuffix()
	if h.row.declines {
		reference += "-declined"
	}
	body := fmt.Sprintf(`{"reference":%q,"account":"acc-1","amount":"12.50","currency":"EUR"}`, reference)
	if err := testsetup.SendAsProducer(ctx, h.messages, h.queue,
		testsetup.ProducerMessage{Key: key, Body: body}); err != nil {
		t.Fatal(err)
	}
}

// awaitOutcome waits until the operation has an outcome, its outbox messages have been sent, and the queue is empty.
func (h *harness) awaitOutcome(ctx context.Context, t *testing.T) store.Record {
	t.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		rec, err := h.store.Load(ctx, dedupe.Key{Operation: h.row.name, ID: key})
		if err == nil && endOf(rec) != "" && !rec.HasUnsentMessages() && h.empty(ctx, t, h.queue) {
			return rec
		}
		if err == nil && rec.State == store.StateUnknown && endOf(rec) == "" && h.resolutions < h.row.resolutions {
			h.resolve(ctx, t, rec)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for an outcome (state %v, reason %q, attention %v): %v",
				rec.State, rec.Reason, rec.Attention.Reasons, context.Cause(ctx))
		}
	}
}

func (h *harness) client() *fakebank.Client {
	return fakebank.NewClient(h.provider, 10*time.Second, nil)
}

// awaitDelayedRequests waits until the provider has no delayed requests pending.
func (h *harness) awaitDelayedRequests(ctx context.Context, t *testing.T) {
	t.Helper()
	if h.row.fault == 0 {
		return
	}
	client := h.client()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	for {
		if n, err := client.CountDelayedRequests(ctx); err == nil && n == 0 {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("timed out waiting for delayed provider requests: %v", context.Cause(ctx))
		}
	}
}

// endOf returns the operation's final outcome, or "" if it has not reached one yet.
func endOf(rec store.Record) ending {
	switch {
	case rec.State == store.StateCompleted:
		return completed
	case rec.State == store.StateFailed:
		return failed
	case rec.State == store.StateUnknown && rec.Attention.Reasons&store.AttentionDeclined != 0:
		return undecided
	case rec.State == store.StateRetryable && rec.Attention.Reasons&store.AttentionExhausted != 0 && rec.Partial():
		return partial
	}
	return ""
}

func (h *harness) empty(ctx context.Context, t *testing.T, queue string) bool {
	t.Helper()
	out, err := h.messages.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{
		QueueUrl: &queue, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll},
	})
	if err != nil {
		return false
	}
	for _, n := range []types.QueueAttributeName{
		types.QueueAttributeNameApproximateNumberOfMessages,
		types.QueueAttributeNameApproximateNumberOfMessagesNotVisible,
		types.QueueAttributeNameApproximateNumberOfMessagesDelayed,
	} {
		if v := out.Attributes[string(n)]; v != "" && v != "0" {
			return false
		}
	}
	return true
}

// checkExpectations checks the record, effects and messages against the test case's expectations.
func (h *harness) checkExpectations(ctx context.Context, t *testing.T, rec store.Record) {
	t.Helper()
	check := func(what string, got, want int) {
		if got != want {
			t.Errorf("%s: got %d, want %d", what, got, want)
		}
	}
	if end := endOf(rec); end != h.row.end {
		t.Errorf("got outcome %s, want %s", end, h.row.end)
	}
	if listed := rec.Attention.Reasons != 0; listed != (h.row.end == undecided || h.row.end == partial) {
		t.Errorf("record needs attention = %v, want the opposite", listed)
	}
	if dead := !h.empty(ctx, t, h.queue+"-dlq"); dead != (h.row.end != completed) {
		t.Errorf("message dead-lettered = %v, want the opposite", dead)
	}
	holds, payments := h.effects(ctx, t)
	check("holds", len(holds), h.row.holds)
	check("effects", len(payments), h.row.effect)
	check("operator resolutions", h.resolutions, h.row.resolutions)
	check("attempts", h.resetAttempts+rec.Retry.Attempt, h.row.runs)
	check("voided generations", rec.Downstream.VoidGeneration, h.row.voids)
	sent, different := h.sent(ctx, t)
	check("messages", sent, h.row.sent)
	if different > 1 {
		t.Errorf("the outbox messages have %d distinct keys, want 1 so that consumers can deduplicate them",
			different)
	}
	if h.row.end == completed {
		h.wantResult(ctx, t, rec, payments)
	}
}

// sent returns the number of outbox messages sent and the number of distinct idempotency keys among them.
func (h *harness) sent(ctx context.Context, t *testing.T) (all, different int) {
	t.Helper()
	keys := map[string]bool{}
	for {
		out, err := h.messages.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
			QueueUrl: &h.replies, MaxNumberOfMessages: 10, WaitTimeSeconds: 1, MessageAttributeNames: []string{"All"},
		})
		if err != nil {
			t.Fatal(err)
		}
		if len(out.Messages) == 0 {
			return all, len(keys)
		}
		for _, m := range out.Messages {
			all++
			keys[aws.ToString(m.MessageAttributes["Idempotency-Key"].StringValue)] = true
		}
	}
}

// wantResult checks that the stored result contains the ID of one of the last step's effects.
func (h *harness) wantResult(ctx context.Context, t *testing.T, rec store.Record, ids []string) {
	t.Helper()
	res, err := engine.FromClient(h.dedupe).ReplayResult(ctx, rec)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(ids, func(id string) bool { return strings.Contains(string(res.Body), id) }) {
		t.Errorf("got result %s, want it to contain one of %q", res.Body, ids)
	}
}
