package consumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestMessageThatWasRedrivenForAnotherTenantDoesNotRun(t *testing.T) {
	t.Parallel()
	for redrivenFor, wantReason := range map[string]string{"": "", "acme": "", "globex": deadletter.OtherTenant} {
		withDeployEnv(t, func(t *testing.T, s *deployEnv) {
			s.queue.Send(memqueue.Message{
				Body: []byte(`{"shop":"acme"}`), Attributes: map[string]string{queue.DefaultKeyAttribute: "order-1"},
				Identity: dlqmeta.RecordIdentity{RedrivenFor: redrivenFor}.String(),
			})
			var last consumer.Event
			ran := false
			s.runFor(time.Minute, consumer.Config{
				Source: s.queue.Source(), Tenant: consumer.TenantField("/shop"), Recovery: dedupe.AtLeastOnce(),
				Handler: consumer.Job(func(context.Context, any) error { ran = true; return nil }),
				Observe: func(_ context.Context, e consumer.Event) { last = e },
			})
			basetest.WantEqual(t, "reason if redriven for "+redrivenFor, last.Reason, wantReason)
			basetest.WantEqual(t, "ran if redriven for "+redrivenFor, ran, wantReason == "")
		})
	}
}
