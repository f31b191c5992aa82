package e2e_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// The handler runs for 30 s with a 10 s lease. After 11 s, either the store goes down or another worker takes over the
// record.
func TestContextCauseTellsExpiredLeaseFromLostLease(t *testing.T) {
	outage := func(d time.Duration) func(*harness) {
		return func(h *harness) {
			defer h.aws.server.Inject(awstest.FailBefore("PutItem",
				http.StatusInternalServerError, "InternalServerError"))()
			elapse(d)
		}
	}
	takeover := func(h *harness) {
		rec := h.aws.record(keyOf("k"))
		expect := store.AtRevision(rec.Revision)
		rec.Lease.Owner, rec.Revision = "another", "another"
		if _, err := h.aws.records().CompareAndSwap(h.T.Context(), rec.Key, expect, rec); err != nil {
			h.T.Error(err)
		}
	}
	for want, trouble := range map[error]func(*harness){
		nil: outage(5 * time.Second), dedupe.ErrLeaseExpired: outage(20 * time.Second), dedupe.ErrLeaseLost: takeover,
	} {
		withAWS(t, func(t *testing.T, h *harness) {
			var log logBuffer
			h.Config.Dedupe.Lease, h.Config.Logger = 10*time.Second, slog.New(slog.NewTextHandler(&log, nil))
			causes := make(chan error, 2)
			h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				causes <- wait(ctx, 30*time.Second)
				return "done", nil
			}
			h.aws.sendKeyed("k", `{"amount":1}`)
			w := h.StartWorker()
			elapse(11 * time.Second)
			trouble(h)
			got := <-causes
			w.Stop()
			if !errors.Is(got, want) || want != nil && !strings.Contains(log.String(), want.Error()) {
				t.Errorf("got cause %v, want %v both as the cause and in the log:\n%s", got, want, log.String())
			}
		})
	}
}

// Someone mistakes the record for a stuck lock and deletes it while the handler is running.
func TestDeletingInProgressRecordDoesNotRerunHandler(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.Config.Recovery = dedupe.AtMostOnce()
		h.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "paid", wait(ctx, 10*time.Second)
		}
		h.aws.sendKeyed("k", `{"amount":1}`)
		w := h.StartWorker()
		elapse(5 * time.Second)
		if _, err := h.aws.dynamo.DeleteItem(t.Context(), &dynamodb.DeleteItemInput{
			TableName: aws.String(table),
			Key:       map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: keyOf("k").StoreID()}},
		}); err != nil {
			t.Fatal(err)
		}
		elapse(5 * time.Minute)
		w.Stop()
		h.WantRuns("k", 1)
	})
}

// The worker crashes after sending the dead letter but before deleting the original message. The redelivery must not
// reset the attempt count, but a newly sent copy does.
func TestRedriveResetsAttemptsButRedeliveryDoesNot(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		h.Config.Dedupe.MaxAttempts = 2
		h.Handle = workertest.HandlerFailingWith(dedupe.NotCommitted(errPlain))
		h.aws.sendKeyed("k", `{"amount":1}`)
		w, plug := h.startDisconnectable()
		die := func(context.Context, awstest.Call) { plug.disconnect(); w.Cancel() }
		h.aws.server.Inject(awstest.Fault{Operation: "SendMessage", Times: 1, After: die})
		t.Log("the worker exited:", <-w.Done)
		h.RunWorkerFor(5 * time.Minute)
		h.WantRuns("k", 2)
		h.aws.wantDead(deadletter.Exhausted, `{"amount":1}`)
		if left := h.aws.left(); len(left) != 0 {
			t.Errorf("%d messages are left in the queue, want none", len(left))
		}
		h.aws.sendKeyed("k", `{"amount":1}`)
		h.RunWorkerFor(5 * time.Minute)
		h.WantRuns("k", 4)
	})
}
