package root_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// withMail converts the configuration to use routes: one for refunds, which accepts two message types, and one for
// mail.
func withMail(c *consumer.Config) {
	c.Routes = []consumer.Route{
		{Operation: "refund", Types: []string{"refund", "order.refund"}, Handler: c.Handler, Recovery: c.Recovery},
		{
			Operation: "mail", Recovery: dedupe.AtLeastOnce(),
			Handler: consumer.Job(func(context.Context, any) error { return nil }),
		},
	}
	var none consumer.Config
	c.Operation, c.Handler, c.Recovery = "", none.Handler, none.Recovery
}

func typeInTheBody(c *consumer.Config) {
	withMail(c)
	c.RoutingKey = consumer.KeyField("/type")
}

func mailKey(id string) dedupe.Key { return dedupe.Key{Tenant: "acme", Operation: "mail", ID: id} }

func (s *refundApp) sendOperation(operation, id string) {
	s.t.Helper()
	s.put(s.queue, "1", queue.DefaultKeyAttribute, id, queue.DefaultOperationAttribute, operation, "Tenant", "acme")
}

func (h *harness) wantNoText(line string, unwanted ...string) {
	h.t.Helper()
	out := h.exec(line, 0)
	for _, part := range unwanted {
		if strings.Contains(out, part) {
			h.t.Errorf("claimonce %s: got\n%s\nwant no %q", line, out, part)
		}
	}
}

func TestAMovedDeadLetterIsCheckedOnlyAgainstItsOwnOperationsRecord(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = withMail
		s.sendOperation("refund", "order-17")
		s.work(time.Minute)
		s.sendOperation("mail", "order-17")
		s.sendOperation("order.refund", "order-17")
		s.exhaustReceives()
		const redrive = "redrive --queue refunds "
		s.wantText(redrive+"-o refund", "no dead letters", "different or unknown: 2")
		s.wantText(redrive+"-o refund --type order.refund=refund", "it is completed", "1 to redrive, 0 to skip")
		s.wantText(redrive+"-o mail", "its record was not found", "1 to redrive, 0 to skip")
		s.wantText(redrive+"-o refund -o mail --type order.refund=refund --yes", "OPERATION", "refunds: 2")
		s.work(time.Minute)
		s.wantState(mailKey("order-17"), store.StateCompleted)
		basetest.WantEqual(s.t, "refunds", s.runs["order-17"], 1)
	})
}

func TestRecordIsNotLoadedForMovedDeadLetterWithoutType(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = typeInTheBody
		s.put(s.queue, `{"type":"refund"}`, queue.DefaultKeyAttribute, "order-17", "Tenant", "acme")
		s.work(time.Minute)
		s.put(s.queue, `{"type":"mail"}`, queue.DefaultKeyAttribute, "order-17", "Tenant", "acme")
		s.exhaustReceives()
		s.wantNoText("redrive "+onSQS, "it is completed", "completed")
		s.wantNoText("redrive --json "+onSQS, `"id"`, `"key_hash"`, `"operation"`)
		// The record is read once the operator specifies the operation.
		s.wantText("redrive --default-operation refund "+onSQS, "it is completed")
		s.wantText("redrive 4:acme6:refundorder-18 "+onSQS, "no dead letters")
		s.wantText("redrive 4:acme6:refundorder-17 --yes "+onSQS,
			"redrive!", "acme    ?          order-17 ", "any operation on the queue", "add --default-operation",
			"refunds: 1")
		s.work(time.Minute)
		s.wantState(mailKey("order-17"), store.StateCompleted)
	})
}

func TestDeadLetterOfUnknownTypeRunsAfterItsRouteIsAdded(t *testing.T) {
	basetest.SkipIfShort(t)
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		s.change = func(c *consumer.Config) {
			typeInTheBody(c)
			c.Key, c.Routes = consumer.KeyField("/order"), c.Routes[:1]
		}
		send(`{"type":"refund","order":"order-17"}`)
		send(`{"type":"mail","order":"order-17"}`)
		s.work(35 * time.Minute)
		s.wantText("redrive "+flags, deadletter.UnknownOperation, "0 to redrive, 1 to skip", " --invalid\n")
		s.wantNoText("redrive --invalid "+flags, "it is completed", "redrive!")
		s.exec("redrive --invalid --yes "+flags, 0)
		s.change = func(c *consumer.Config) {
			typeInTheBody(c)
			c.Key = consumer.KeyField("/order")
		}
		s.work(time.Minute)
		s.wantState(mailKey("order-17"), store.StateCompleted)
	})
}

// During a rolling deploy, a new worker runs the message, and an old one dead-letters its redelivery.
func TestDeadLetterOfUnknownTypeKeepsMessageIDUsedAsKey(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		newer := func(c *consumer.Config) {
			withMail(c)
			c.Routes[0].Key = consumer.MessageIDAsKey()
		}
		first := s.put(s.queue, "1", queue.DefaultOperationAttribute, "order.refund")
		s.change, s.down = newer, true
		s.work(3 * time.Second)
		s.change, s.down = nil, false
		s.work(35 * time.Minute)
		s.wantText("redrive --invalid --yes "+onSQS, deadletter.UnknownOperation, "refunds: 1")
		s.change = newer
		s.work(time.Minute)
		s.wantState(keyOf(first), store.StateCompleted)
		basetest.WantEqual(t, "operations that ran", len(s.runs), 1)
	})
}

func TestTheConsoleShowsAQueueWithSeveralOperationsOnce(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := newRefundApp(h)
		s.sendOperation("mail", "order-17")
		s.sendOperation("refund", "order-17")
		s.exhaustReceives()
		s.console("--decide -o refund -o mail --queue refunds", func(b consoletest.BrowserPage) {
			b.Get("").WantText(" 2 dead letters")
			previewRedrive(b).Submit("Redrive all 2", "reason=fixed", "count=2").WantHTML("2 done")
		})
		basetest.WantEqual(s.t, "dead letters", s.dlqDepth(), 0)
	})
}

func TestContradictoryRoutingFlagsAreRejected(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		for _, flags := range []string{
			"--default-operation mail", "--type a=mail", "--type a", "--type =refund",
			"-o mail --type a=mail --type a=refund",
		} {
			h.exec("redrive "+onSQS+" "+flags, exitUsage)
		}
	})
}

func TestDoctorCountsSampledMessagesByType(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		s := &refundApp{harness: h, queue: newSQSEnv(h).open()}
		for _, name := range []string{"refund", "order.refund", "mail", "invoice"} {
			s.sendOperation(name, "order-17")
		}
		s.send("order-18")
		s.wantText("doctor --sample -o mail --type order.refund=refund "+onSQS,
			`2 of 5 messages are for the operation "refund"`, `1 of 5 messages are for the operation "mail"`,
			`1 of 5 messages have the type "invoice"`, "1 of 5 messages have no attribute Operation-Name")
	})
}

func TestDoctorReportsWhichOperationIsDeniedAccess(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		denied := awstest.FailBefore("PutItem", 400, "AccessDeniedException")
		denied.Match = func(call awstest.Call) bool { return strings.Contains(string(call.Body), "4:mail") }
		h.server.Inject(denied)
		_, out, _ := h.run("doctor --json " + onSQS + " -o mail")
		if got := findings(t, out); len(got) != 1 || !got[0].IsError ||
			!strings.Contains(got[0].Problem, `keys of "mail"`) {
			t.Errorf("got %+v, want one finding about the mail operation's keys", got)
		}
	})
}
