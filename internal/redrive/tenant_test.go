package redrive_test

import (
	"context"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
)

func TestAssumedTenantTravelsWithARedriveAndBlocksADiscard(t *testing.T) {
	key := dedupe.Key{Tenant: "acme", Operation: "job", ID: "x"}
	keyOnly := []queue.Attribute{{Name: queue.DefaultKeyAttribute, Value: []byte("x")}}
	withTenant := append([]queue.Attribute{{Name: queue.DefaultTenantAttribute, Value: []byte("acme")}}, keyOnly...)
	for name, c := range map[string]struct {
		message       queue.Message
		scope, assume string
		wantBlocked   bool
	}{
		"guessed from the key":    {queue.Message{Attributes: keyOnly}, "acme", "acme", true},
		"taken from an attribute": {queue.Message{Attributes: withTenant}, "acme", "acme", false},
		"read by a worker":        {queue.Message{Identity: dlqmeta.IdentityOf(key, "").String()}, "acme", "", false},
		"no tenant selected":      {queue.Message{Attributes: keyOnly}, "", "", false},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			b.attempt(key, dedupe.AtMostOnce(), failsInStep(nil))
			c.message.ID, c.message.DeadLetterReason = "m", "a reason"
			var sent dlqmeta.RecordIdentity
			batch := must(b.deadLetters().ReceiveDeadLetters(t.Context(), redrive.Redriver{
				Name: "jobs", DeadLetters: singleDeadLetterSource{message: &c.message},
				Send: func(_ context.Context, m *queue.Message) error {
					sent = dlqmeta.ParseIdentity(m.Identity)
					return nil
				},
			}, redrive.Filter{
				Routing: redrive.OperationRouting{Operations: []string{"job"}, DefaultOperation: "job"},
				Scope:   triage.Scope{Tenant: c.scope}, Limit: 1,
			}))
			l := batch.DeadLetters[0]
			basetest.WantEqual(t, name+": discard blocked", l.PlanDiscard().Blocked, c.wantBlocked)
			basetest.Must(t, redriveOne(t.Context(), batch, l, redrive.Options{}))
			basetest.WantEqual(t, name+": redriven for", sent.RedrivenFor, c.assume)
		})
	}
}
