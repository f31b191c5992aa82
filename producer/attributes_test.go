package producer_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store"
)

func attributes(names ...string) map[string]string {
	all := map[string]string{}
	for _, name := range names {
		all[name] = "value"
	}
	return all
}

// A sender would take a Tenant attribute for the job's tenant, and a SendFunc checks nothing.
func TestReservedAttributeIsRefusedForAnySender(t *testing.T) {
	t.Parallel()
	for _, name := range []string{
		"Tenant", "tenant", "Idempotency-Key", "Operation-Name", "Operation-Created-At", "Operation-Key",
		"Idempotent-Replayed", "Claimonce-Sent-At",
	} {
		var sent []store.OutboxMessage
		jobs := invoices(2)
		jobs[1].Attributes = attributes(name)
		err := producer.Enqueue(t.Context(), recordingSender(&sent), "jobs", jobs...)
		wantError(t, err, "nothing was enqueued", "job 2 of 2", name, "reserved")
		basetest.WantEqual(t, "messages", len(sent), 0)
	}
}

func TestCallersAttributesAreNeverModified(t *testing.T) {
	t.Parallel()
	shared, jobs := attributes("Correlation-Id"), invoices(2)
	jobs[0].Attributes, jobs[1].Attributes = shared, shared
	addsAttribute := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		batch.Messages[0].Attributes["Added"] = "by a wrapper"
		return nil
	})
	basetest.Must(t, producer.Enqueue(t.Context(), addsAttribute, "jobs", jobs...))

	sender := &consumertest.Sender{}
	jobs[0].Tenant = "acme"
	basetest.Must(t, producer.Enqueue(t.Context(), sender, "jobs", jobs...))
	basetest.WantEqual(t, "the caller's map", fmt.Sprint(shared), "map[Correlation-Id:value]")
	for i, want := range []string{"acme", ""} {
		m := sender.Messages("jobs")[i]
		tenant, _, _ := m.Attribute("Tenant")
		id, _, _ := m.Attribute("Correlation-Id")
		basetest.WantEqual(t, "the tenant and the ID", tenant+" "+id, want+" value")
	}
}

// The sender for tests must give the same answer as the real one.
func TestJobThatTheBrokerWouldRejectStopsTheWholeCall(t *testing.T) {
	t.Parallel()
	type job = producer.Job[Invoice]
	huge := strings.Repeat("a", 1<<20)
	cases := []struct {
		job            job
		onSQS, onKafka string // part of the error, or empty if the job is valid
	}{
		{job{Attributes: attributes("a", "b", "c", "d", "traceparent", "tracestate"), Tenant: "acme"}, "", ""},
		{job{Attributes: attributes("a", "b", "c", "d", "e")}, "has 5 attributes", ""},
		{job{Attributes: attributes("Correlation Id")}, "may contain only", ""},
		{job{Attributes: attributes("")}, "1 to 256", "1 to 256"},
		{job{Attributes: map[string]string{"a": "\x00"}}, "characters that SQS rejects", ""},
		{job{Attributes: map[string]string{"a": huge}}, "send a reference", "send a reference"},
		{job{Body: Invoice{To: huge}}, "send a reference", "send a reference"},
	}
	onEachBroker(t, func(t *testing.T, b broker) {
		t.Helper()
		fake, accepted := &consumertest.Sender{}, 0
		for _, c := range cases {
			c.job.Key = "second"
			want, jobs := c.onKafka, append(invoices(1), c.job)
			if strings.Contains(b.to, "://") {
				want = c.onSQS
			}
			for _, sender := range []store.Sender{b.sender, fake} {
				err := producer.Enqueue(t.Context(), sender, b.to, jobs...)
				if want == "" {
					basetest.Must(t, err)
					continue
				}
				wantError(t, err, "nothing was enqueued", "job 2 of 2", want)
			}
			if want == "" {
				accepted += len(jobs)
			}
		}
		basetest.WantEqual(t, "messages in the sender for tests", len(fake.Messages(b.to)), accepted)
		b.work(t, accepted, consumer.TenantSource{})
	})
}

func TestAttributesThatDifferOnlyInCaseAreRefused(t *testing.T) {
	t.Parallel()
	jobs := invoices(1)
	jobs[0].Attributes = attributes("Correlation-Id", "correlation-id")
	wantError(t, producer.Enqueue(t.Context(), &consumertest.Sender{}, "jobs", jobs...), "differ only in case")
}

func TestHandlerThatReadsAnAttributeCanBeCalledWithoutAWorker(t *testing.T) {
	t.Parallel()
	_, ok, err := consumer.MessageFromContext(t.Context()).Attribute("Correlation-Id")
	basetest.Must(t, err)
	basetest.WantEqual(t, "found", ok, false)
}
