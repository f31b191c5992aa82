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

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
)

// A handler runs for 30 s with a lease of 10 s. The trouble starts at 11 s.
func TestUSR04_HandlerLearnsWhyItsLeaseEnded(t *testing.T) {
	outage := func(d time.Duration) func(*rig) {
		return func(r *rig) {
			defer r.cloud.server.Inject(awstest.FailBefore("PutItem",
				http.StatusInternalServerError, "InternalServerError"))()
			elapse(d)
		}
	}
	takeover := func(r *rig) {
		rec := r.cloud.record(keyOf("k"))
		expect := store.AtRevision(rec.Revision)
		rec.Lease.Owner, rec.Revision = "another", "another"
		if _, err := r.cloud.records().Swap(r.T.Context(), rec.Key, expect, rec); err != nil {
			r.T.Error(err)
		}
	}
	for want, trouble := range map[error]func(*rig){
		nil: outage(5 * time.Second), dedupe.ErrLeaseExpired: outage(20 * time.Second), dedupe.ErrLeaseLost: takeover,
	} {
		inCloud(t, func(t *testing.T, r *rig) {
			var log page
			r.Config.Ledger.Lease, r.Config.Logger = 10*time.Second, slog.New(slog.NewTextHandler(&log, nil))
			causes := make(chan error, 2)
			r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
				causes <- wait(ctx, 30*time.Second)
				return "done", nil
			}
			r.cloud.keyed("k", `{"amount":1}`)
			w := r.Start()
			elapse(11 * time.Second)
			trouble(r)
			got := <-causes
			w.Stop()
			if !errors.Is(got, want) || want != nil && !strings.Contains(log.String(), want.Error()) {
				t.Errorf("got the cause %v, want %v, and in the log:\n%s", got, want, log.String())
			}
		})
	}
}

// Somebody takes the record for a stuck lock and deletes it.
func TestUSR18_RecordDeletedWhileItRuns(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Config.Recovery = dedupe.AtMostOnce()
		r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
			return "paid", wait(ctx, 10*time.Second)
		}
		r.cloud.keyed("k", `{"amount":1}`)
		w := r.Start()
		elapse(5 * time.Second)
		if _, err := r.cloud.dynamo.DeleteItem(t.Context(), &dynamodb.DeleteItemInput{
			TableName: aws.String(table),
			Key:       map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: keyOf("k").StoreID()}},
		}); err != nil {
			t.Fatal(err)
		}
		elapse(5 * time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
	})
}

// The worker dies between the dead letter and the delete.
func TestUSR19_OnlyARedriveStartsAnew(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 2
		r.Handle = workertest.Fails(dedupe.NotCommitted(errPlain))
		r.cloud.keyed("k", `{"amount":1}`)
		w, plug := r.startPlugged()
		die := func(context.Context, awstest.Call) { plug.pull(); w.Cancel() }
		r.cloud.server.Inject(awstest.Fault{Operation: "SendMessage", Times: 1, After: die})
		t.Log("the worker ended:", <-w.Done)
		r.Work(5 * time.Minute)
		r.WantRuns("k", 2)
		r.cloud.wantDead(deadletter.Exhausted, `{"amount":1}`)
		if left := r.cloud.left(); len(left) != 0 {
			t.Errorf("%d messages are left in the queue, want none", len(left))
		}
		r.cloud.keyed("k", `{"amount":1}`)
		r.Work(5 * time.Minute)
		r.WantRuns("k", 4)
	})
}
