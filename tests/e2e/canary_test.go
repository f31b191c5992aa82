package e2e_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/canary"
	"github.com/claimonce/claimonce/internal/broker/canarymsg"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// sendCanary sends a check as an application's producer does, but for the attributes that a bridge strips.
func (c *cloud) sendCanary(check *canary.Check, stripped ...string) {
	c.t.Helper()
	attrs := map[string]types.MessageAttributeValue{}
	for _, a := range check.Attributes() {
		if !slices.Contains(stripped, a.Name) {
			attrs[a.Name] = stringValue(string(a.Value))
		}
	}
	c.send(string(check.Body()), attrs)
}

// On SQS and DynamoDB, a canary reports the attributes that a bridge strips, including the key.
func TestCanaryInTheCloud(t *testing.T) {
	inCloud(t, func(t *testing.T, h *harness) {
		h.Config.Tenant = consumer.TenantAttribute("Tenant")
		w := h.StartWorker()
		for _, stripped := range [][]string{
			nil,
			{"Tenant"},
			{queue.DefaultKeyAttribute},
			{queue.DefaultKeyAttribute, "Tenant", queue.DefaultCreatedAtAttribute},
		} {
			check := workertest.NewCanaryMessage(t, "acme")
			h.cloud.sendCanary(check, stripped...)
			a, err := workertest.AwaitCanary(t, check, h.cloud.records())
			if err != nil {
				t.Fatal(err)
			}
			for name, part := range map[string]canarymsg.FieldCheck{
				queue.DefaultKeyAttribute: a.Key, "Tenant": a.Tenant, queue.DefaultCreatedAtAttribute: a.CreatedAt,
			} {
				want := canarymsg.Equal
				if slices.Contains(stripped, name) {
					want = canarymsg.Missing
				}
				if part.State != want || part.Attribute != name {
					t.Errorf("stripped %q: %s is told as %+v, want %s", stripped, name, part, want)
				}
			}
			if a.OK() != (len(stripped) == 0) || a.SentAt.IsZero() || a.ReceivedAt.Before(a.SentAt) {
				t.Errorf("stripped %q: arrival %+v", stripped, a)
			}
		}
		elapse(time.Minute)
		w.Stop()
		h.WantNoHandlerRuns()
		h.cloud.wantEmpty()
		if n := w.Counts(); n.Canaries != 4 || len(n.Invalid) != 0 {
			t.Errorf("counts %+v, want four checks and no missing key", n)
		}
	})
}

// SNS wraps the message in an envelope. A worker that opens envelopes handles the canary. Any other worker
// dead-letters it for its missing key, and the error points to the dead-letter queue.
func TestCanaryInAnEnvelope(t *testing.T) {
	for _, opens := range []bool{true, false} {
		inCloud(t, func(t *testing.T, h *harness) {
			if opens {
				h.cloud.access.Envelope = adapter.SNS
			}
			check := workertest.NewCanaryMessage(t, "")
			key := string(check.Attributes()[0].Value)
			// Its time is not among the attributes of the notification.
			wrapped := notification(t, key, string(check.Body()))
			w := h.StartWorker()
			h.cloud.send(wrapped, nil)
			a, err := workertest.AwaitCanary(t, check, h.cloud.records())
			w.Stop()
			h.WantNoHandlerRuns()
			if opens {
				if err != nil || a.Key.State != canarymsg.Equal || a.CreatedAt.State != canarymsg.Missing {
					t.Errorf("got %v and %v, want the key and no time", a, err)
				}
				h.cloud.wantEmpty()
				return
			}
			if err == nil || !strings.Contains(err.Error(), "wrapped") {
				t.Errorf("got %v, want an error that speaks of wrapping", err)
			}
			h.cloud.wantDead(deadletter.MissingKey, wrapped)
		})
	}
}
