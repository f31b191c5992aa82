package root_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

func TestResolveCompletesAPaidCallImmediately(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("o1", 100, errResponseLost)
		b.wantText("list", "o1")
		advice := b.exec("inspect o1", exitOK)
		if strings.Contains(advice, "--step") || strings.Contains(advice, "--skip-steps") {
			t.Errorf("got advice about steps for a Call:\n%s", advice)
		}
		b.wantText("inspect o1", "claimonce resolve o1 -o refund -t acme --reason '…' --provider-id '…'\n")
		b.exec("resolve o1 --reason paid --provider-id re_91 --yes", exitOK)
		b.wantState(keyOf("o1"), store.StateCompleted)
		b.wantText("inspect o1 --result", "re_91")
		b.redriveAll(exitOK)
		b.wantPaid(100)
	})
}

func TestAFailedJobIsListedAsADeadLetterAndNeedsOnlyARedrive(t *testing.T) {
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		failure := dedupe.Permanent(errReset)
		s.change = func(c *consumer.Config) {
			c.Key = consumer.KeyField("/order")
			c.Tenant = consumer.TenantField("/shop")
			c.Recovery = dedupe.AtLeastOnce()
			c.Handler = consumer.Job(func(context.Context, any) error { return failure })
		}
		send(order("job"))
		s.work(time.Minute)
		s.wantText("dead-letters "+flags, "job", "1 to redrive", "claimonce redrive "+flags+" --yes")
		s.exec("dead-letters --yes "+flags, exitUsage)
		source := "--brokers BROKERS"
		if flags == onSQS {
			source = "--queue refunds"
		}
		s.wantText("allow-retry job -o refund -t acme --reason fixed",
			"A dead letter needs only a redrive", "claimonce redrive job -o refund -t acme "+source)

		failure = nil
		s.exec("redrive --yes "+flags, exitOK)
		s.work(time.Minute)
		s.wantState(keyOf("job"), store.StateCompleted)
	})
}
