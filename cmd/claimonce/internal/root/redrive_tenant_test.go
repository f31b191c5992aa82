package root_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// moveOrderOf lets SQS move the shop's order-1 to the dead-letter queue. Only the body shows its real tenant.
func moveOrderOf(h *harness, shop string, attributes ...string) *refundApp {
	s := newRefundApp(h)
	s.change = func(c *consumer.Config) { c.Tenant = consumer.TenantField("/shop") }
	s.put(s.queue, `{"shop":"`+shop+`"}`, append(attributes, queue.DefaultKeyAttribute, "order-1")...)
	s.exhaustReceives()
	return s
}

func TestRedriveForOneTenantDoesNotRunAnothersMessage(t *testing.T) {
	const forAcme = "-t acme " + onlyRefunds
	theirs := dedupe.Key{Tenant: "globex", Operation: "refund", ID: "order-1"}
	inCLI := func(s *refundApp) { s.exec("redrive order-1 --yes "+forAcme, exitOK) }
	inConsole := func(s *refundApp) {
		s.console("--decide "+forAcme, func(b consoletest.BrowserPage) {
			b.Get("deadletters").Submit("Poll for messages").Click("order-1").Submit("Preview the redrive").
				Submit("Redrive", "reason=fixed").WantText("Done")
		})
	}
	wrongAttribute := []string{queue.DefaultTenantAttribute, "acme"}
	for _, c := range []struct {
		redrive    func(*refundApp)
		attributes []string
	}{{inCLI, nil}, {inCLI, wrongAttribute}, {inConsole, wrongAttribute}} {
		withCLI(t, func(t *testing.T, h *harness) {
			s := moveOrderOf(h, "globex", c.attributes...)
			s.seed("order-1", false, nil)
			c.redrive(s)
			s.work(time.Minute)
			s.wantState(theirs, store.StateAbsent)
			s.wantText("dead-letters "+forAcme, "no dead letters found")

			s.wantText("redrive --yes -t globex "+onSQS, "redriven_for_other_tenant", "redriven to refunds: 1")
			s.work(time.Minute)
			s.wantState(theirs, store.StateCompleted)
			basetest.WantEqual(t, "dead letters", s.dlqDepth(), 0)
		})
	}
}

func TestRedriveForOneTenantRunsItsOwnMessage(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := moveOrderOf(h, "acme", queue.DefaultTenantAttribute, "acme")
		s.exec("redrive --yes -t acme "+onlyRefunds, exitOK)
		s.work(time.Minute)
		s.wantState(keyOf("order-1"), store.StateCompleted)
	})
}
