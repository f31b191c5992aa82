package root_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

func TestDeadLettersListsEveryOperationUnlessOneIsNamed(t *testing.T) {
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		s.down = true
		s.change = func(c *consumer.Config) {
			typeInTheBody(c)
			c.Key = consumer.KeyField("/id")
			c.Routes[1].Handler = consumer.Job(func(context.Context, any) error { return errors.New("no mailbox") })
		}
		send(`{"type":"refund","id":"order-1"}`)
		send(`{"type":"mail","id":"mail-1"}`)
		send(`{"id":"untyped-1"}`)
		s.work(time.Minute)
		flags = strings.Replace(flags, "-o refund ", "", 1)

		s.wantText("dead-letters "+flags, "refund     order-1 ", "mail       mail-1 ", "last error: no mailbox",
			"?          ", "claimonce redrive "+flags+" -o OPERATION\n")
		s.wantNoText("dead-letters "+flags, "--yes", "--apply")
		s.wantText("dead-letters mail-1 "+flags, "1 to redrive, 0 to skip",
			"claimonce redrive mail-1 "+flags+" -o mail\n")
		s.wantText("dead-letters mail-1 --body "+flags, `\"type\":\"mail\"`)
		s.wantNoText("dead-letters -t other "+flags, "order-1", "mail-1")
		s.wantNoText("dead-letters -o mail "+flags, "order-1")
		for _, command := range []string{"redrive --yes", "discard mail-1 --reason unneeded --yes", "console"} {
			wantTexts(s.t, s.exec(command+" "+flags, exitUsage), "set --operation", "dead-letters")
		}
	})
}

func TestDeadLettersNeverGuessesTheOperationOfAMovedMessage(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = func(c *consumer.Config) { c.Recovery = dedupe.AtLeastOnce() }
		s.sendOperation("refund", "order-17")
		s.work(time.Minute)
		s.put(s.queue, "1", queue.DefaultKeyAttribute, "order-17", "Tenant", "acme")
		s.sendOperation("mail", "mail-1")
		s.sendOperation(strings.Repeat("x", 5000), "invalid-1")
		s.exhaustReceives()
		const list = "dead-letters --queue refunds"
		s.wantText(list, "?          order-17 ", "mail       mail-1 ", "?          invalid-1 ", "no operation name: 1")
		s.wantNoText(list, "completed")
		s.wantText(list+" --default-operation refund", "refund     order-17 ", "it is completed")
	})
}
