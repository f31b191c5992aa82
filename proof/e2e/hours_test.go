package e2e_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// SQS-08: a FIFO queue refuses the delete, since the handle has expired, after the work was done: an ack that failed,
// no attempt, and the redelivery is answered from the record.
func TestSQS08_ExpiredHandleAtTheDelete(t *testing.T) {
	inCloud(t, func(t *testing.T, r *rig) {
		c := r.cloud
		c.queue = c.makeQueue("pay.fifo", map[string]string{"FifoQueue": "true", "VisibilityTimeout": "30"})
		r.Config.Ledger.Window = 30 * 24 * time.Hour
		// No extension gets through, so that the visibility ends while the handler runs.
		refuse := awstest.FailBefore("ChangeMessageVisibilityBatch", http.StatusInternalServerError, "InternalError")
		refuse.Match = func(c awstest.Call) bool { return strings.Contains(string(c.Body), `"VisibilityTimeout":30`) }
		remove := c.server.Inject(refuse)
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
			elapse(31 * time.Second)
			remove()
			return "done", nil
		}
		out, err := c.sqs.SendMessage(t.Context(), &sqs.SendMessageInput{
			QueueUrl: &c.queue, MessageBody: aws.String(`{"amount":1}`),
			MessageGroupId: aws.String("g"), MessageDeduplicationId: aws.String("d"),
			MessageAttributes: map[string]types.MessageAttributeValue{queue.DefaultKeyAttribute: stringValue("k")},
		})
		if err != nil {
			t.Fatal(err)
		}
		w := r.Start()
		elapse(5 * time.Minute)
		w.Stop()
		r.WantRuns("k", 1)
		if rec := c.wantState(keyOf("k"), store.StateCompleted); rec.Attempt != 1 {
			t.Errorf("got attempt %d, want 1: a failed ack is no failed handler", rec.Attempt)
		}
		es := r.Told(*out.MessageId)
		if len(es) == 3 && es[0].HandedBack { // received again while the handler ran
			es = es[1:]
		}
		if len(es) != 2 || !es[0].Ran || es[0].Disposition != queue.Acked || !errors.Is(es[0].Err, queue.ErrNotHeld) ||
			!es[1].Replayed || es[1].Disposition != queue.Acked || es[1].Err != nil {
			t.Errorf("told %+v, want an ack that failed for an expired handle, then a replay", es)
		}
		c.wantEmpty()
	})
}
