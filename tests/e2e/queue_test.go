package e2e_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// The visibility timeout cannot be extended, so the message is redelivered while its handler is still running.
// Reported elsewhere: a handler outlived the visibility timeout, and a second one started.
// https://github.com/JasperFx/wolverine/issues/4019
func TestRedeliveryIsRequeuedWhileHandlerIsRunning(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		var overlaps atomic.Int32
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			if overlaps.Add(1) > 1 {
				t.Error("two handlers are running concurrently")
			}
			defer overlaps.Add(-1)
			return "done", wait(context.WithoutCancel(ctx), 50*time.Second)
		}
		// Reject every extension so that the 30 s visibility timeout expires. Nacks still succeed.
		reject := awstest.FailBefore("ChangeMessageVisibilityBatch", http.StatusInternalServerError, "InternalError")
		reject.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), `"VisibilityTimeout":30`) }
		h.aws.server.Inject(reject)
		id := h.aws.sendKeyed("k", `{"amount":1}`)
		one, two := h.StartWorker(), h.StartWorker()
		elapse(45 * time.Second)
		es := h.EventsFor(id)
		if len(es) != 1 || es[0].Disposition != queue.Nacked ||
			es[0].Outcome != outcome.InProgress || es[0].Delay < time.Second {
			t.Errorf("got %+v for the second delivery, want it in progress and requeued", es)
		}
		elapse(10 * time.Minute)
		one.Stop()
		two.Stop()
		h.WantRuns("k", 1)
		h.aws.wantEmpty()
	})
}

// A crashed worker leaves its record in progress. The message is requeued until the lease expires. Then, depending on
// the recovery mode, the operation either runs again or becomes unknown. The message is never deleted while the
// operation is unfinished.
// Reported elsewhere: a dead worker's pending record made the next worker delete the message.
// https://github.com/aws-samples/sample-citadel/pull/106
func TestMessageOfCrashedWorkerIsKeptUntilOperationFinishes(t *testing.T) {
	for _, mode := range []store.RecoveryMode{store.Rerun, store.RerunUnlessStarted, store.NoRerun} {
		t.Run(mode.String(), func(t *testing.T) {
			withAWS(t, func(t *testing.T, h *harness) {
				h.Config.Recovery = inMode(mode)
				claimAndCrash(t, h, "k")
				id := h.aws.sendKeyed("k", `{"amount":1}`)
				w := h.StartWorker()
				elapse(50 * time.Second)
				h.WantRuns("k", 0)
				if e := h.FirstEvent(id); e.Disposition != queue.Nacked || e.Outcome != outcome.InProgress {
					t.Errorf("got %+v, want it in progress", e)
				}
				if n := h.aws.server.CallCount("DeleteMessageBatch"); n != 0 || len(h.aws.left()) != 1 {
					t.Errorf("%d deletes, %d messages left, want the message kept", n, len(h.aws.left()))
				}
				elapse(5 * time.Minute)
				w.Stop()
				if mode == store.NoRerun {
					h.WantRuns("k", 0)
					h.aws.wantState(keyOf("k"), store.StateUnknown)
					if len(h.aws.left()) != 1 {
						t.Error("the message is gone although its outcome is unknown")
					}
					return
				}
				h.WantRuns("k", 1)
				h.aws.wantState(keyOf("k"), store.StateCompleted)
				h.aws.wantEmpty()
			})
		})
	}
}

// claimAndCrash simulates a worker that claims an operation and then crashes.
func claimAndCrash(t *testing.T, h *harness, id string) {
	t.Helper()
	client := h.NewConsumer().Dedupe()
	req, err := dedupetest.EngineOf(client).NewClaimRequest(dedupe.Key{Operation: h.Operation, ID: id},
		[]byte(`{"amount":1}`))
	if err != nil {
		t.Fatal(err)
	}
	if a, err := dedupetest.EngineOf(client).Claim(t.Context(), req); err != nil || a.Outcome != outcome.Claimed {
		t.Fatalf("claim: %v, %v", a.Outcome, err)
	}
}

// Deleting the message keeps failing. Because the outcome is recorded before the delete, the redelivery is skipped as a
// duplicate.
// Reported elsewhere: success was recorded only after the delete, which failed.
// https://github.com/suredone/qdone/pull/115
func TestRedeliveryAfterFailedDeleteIsSkipped(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		remove := h.aws.server.Inject(awstest.FailBefore("DeleteMessageBatch",
			http.StatusServiceUnavailable, "ServiceUnavailable"))
		id := h.aws.sendKeyed("k", `{"amount":1}`)
		w := h.StartWorker()
		elapse(10 * time.Second)
		h.aws.wantState(keyOf("k"), store.StateCompleted)
		elapse(30 * time.Second)
		remove()
		elapse(2 * time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
		es := h.EventsFor(id)
		if len(es) < 2 || es[0].Err == nil || !es[len(es)-1].Skipped {
			t.Errorf("got %+v, want a failed delete, then a replay", es)
		}
		if rec := h.aws.record(keyOf("k")); rec.Retry.Attempt != 1 {
			t.Errorf("got %d attempts, want 1", rec.Retry.Attempt)
		}
		h.aws.wantEmpty()
	})
}

// If the response to a delete is lost, retrying the delete is harmless.
func TestLostDeleteResponseIsHarmless(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.aws.server.Inject(awstest.DropResponse("DeleteMessageBatch").Once())
		h.aws.sendKeyed("k", `{"amount":1}`)
		h.RunWorkerFor(time.Minute)
		h.WantRuns("k", 1)
		h.aws.wantEmpty()
	})
}

// Three workers keep running after a receive, a visibility extension and a claim each fail once with an expired token.
// Reported elsewhere: one rejected credential stopped polling permanently.
// https://github.com/logstash-plugins/logstash-input-sqs/issues/2
func TestWorkersSurviveExpiredTokenErrors(t *testing.T) {
	withAWS(t, func(t *testing.T, r *harness) {
		r.Handle = workertest.SlowHandler(time.Minute)
		expired := func(op string) {
			r.aws.server.Inject(awstest.FailBefore(op, http.StatusForbidden, "ExpiredTokenException").Once())
		}
		workers := []*worker{r.StartWorker(), r.StartWorker(), r.StartWorker()}
		elapse(time.Second)
		for _, op := range []string{"ReceiveMessage", "ChangeMessageVisibilityBatch", "PutItem"} {
			expired(op)
		}
		for i := range 9 {
			r.aws.sendKeyed(fmt.Sprint("k", i), `{"amount":1}`)
		}
		elapse(2 * time.Minute)
		r.aws.sendKeyed("late", `{"amount":1}`)
		elapse(5 * time.Minute)
		for _, w := range workers {
			if h := w.Health(); !h.Ready() {
				t.Errorf("health %+v, want every worker to stay ready", h)
			}
			w.Stop()
		}
		for i := range 9 {
			r.WantRuns(fmt.Sprint("k", i), 1)
		}
		r.WantRuns("late", 1)
		r.aws.wantEmpty()
	})
}

// A message that already has the SQS maximum of ten attributes runs out of attempts. Its dead letter must keep the key
// and tenant as separate attributes, however short their names are. When the dead letter is sent back unchanged, the
// handler runs and sees all ten original attributes.
// Reported elsewhere: metadata added an eleventh attribute, which SQS rejected.
// https://github.com/open-telemetry/opentelemetry-java-instrumentation/issues/13799
func TestAllTenAttributesSurviveDeadLetteringAndRedrive(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.Config.Key = consumer.KeyAttribute("K", "O")
		h.Config.Tenant, h.Config.CreatedAt = consumer.TenantAttribute("T"), consumer.CreatedAtAttribute("C")
		h.Config.Dedupe.MaxAttempts = 1
		attrs := map[string]types.MessageAttributeValue{
			"K": stringValue("k"), "T": stringValue("t"),
			"C": stringValue(time.Now().UTC().Format(time.RFC3339)), "O": stringValue("k"),
		}
		for i := range 6 {
			attrs[fmt.Sprint("Another-attribute-", i)] = stringValue(strings.Repeat("v", 50))
		}
		seen := 0
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			m := consumer.MessageFromContext(ctx)
			for name, want := range attrs {
				if got, _, err := m.Attribute(name); err != nil || got != *want.StringValue {
					t.Errorf("the handler got %s %q, %v, want %q", name, got, err, *want.StringValue)
				}
			}
			if seen++; seen == 1 {
				return "", dedupe.NotCommitted(errPlain)
			}
			return "done", nil
		}
		h.aws.send(`{"amount":1}`, attrs)
		h.RunWorkerFor(time.Minute)
		h.WantRuns("k", 1)
		dead := h.aws.takeDead(t)
		if len(dead.MessageAttributes) != 10 ||
			!strings.Contains(*dead.MessageAttributes["Claimonce-Dead-Letter"].StringValue, deadletter.Exhausted) {
			t.Errorf("got attributes %v, want ten, including the dead-letter reason", dead.MessageAttributes)
		}
		for _, name := range []string{"K", "T", "C", "O"} {
			if _, ok := dead.MessageAttributes[name]; !ok {
				t.Errorf("attribute %s was packed into the dead-letter metadata, want it kept separate", name)
			}
		}
		in := &sqs.SendMessageInput{
			QueueUrl: &h.aws.queue, MessageBody: dead.Body, MessageAttributes: dead.MessageAttributes,
		}
		if _, err := h.aws.sqs.SendMessage(t.Context(), in); err != nil {
			t.Fatal(err)
		}
		h.RunWorkerFor(time.Minute)
		h.WantRuns("k", 2)
		h.aws.wantState(dedupe.Key{Tenant: "t", Operation: workertest.Operation, ID: "k"}, store.StateCompleted)
		h.aws.wantEmpty()
	})
}
