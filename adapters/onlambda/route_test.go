package onlambda_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// addMailRoute configures two routes: one for emails, followed by one for refunds. Only the refund route has a lookup
// function.
func (h *harness) addMailRoute(workers int, send func(context.Context, refund) error) {
	h.change = func(c *consumer.Config) {
		c.Routes = []consumer.Route{
			{Operation: "mail", Handler: consumer.Job(send), Recovery: dedupe.AtLeastOnce(), Workers: workers},
			{Operation: c.Operation, Handler: c.Handler, Recovery: c.Recovery},
		}
		c.Operation, c.Handler, c.Recovery = "", consumer.Handler{}, dedupe.Recovery{}
		c.RoutingKey = consumer.KeyField("/type")
	}
}

func (h *harness) sendOfType(name string, ids ...string) {
	for _, id := range ids {
		body := fmt.Sprintf(`{"id":%q,"type":%q}`, id, name)
		must(h.client.SendMessage(h.t.Context(), &awssqs.SendMessageInput{QueueUrl: &h.url, MessageBody: &body}))
	}
}

// A mailer takes one second to send each email.
type mailer struct {
	mu                           sync.Mutex
	sent, running, maxConcurrent int
}

func (m *mailer) send(context.Context, refund) error {
	m.mu.Lock()
	m.running++
	m.maxConcurrent = max(m.maxConcurrent, m.running)
	m.mu.Unlock()
	<-time.After(time.Second)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running--
	m.sent++
	return nil
}

func TestARedeliveryCallsTheLookupOfItsOwnRoute(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, h *harness) {
		var mails mailer
		h.addMailRoute(0, mails.send)
		h.after = failOnce("order-17", errBank)
		h.sendOfType("refund", "order-17")
		h.sendOfType("mail", "order-17", "order-17")
		h.poll(mapping{cold: true})
		h.wantPaid(0, "order-17")
		if mails.sent != 1 || h.lookups.Load() != 1 {
			t.Errorf("got %d emails and %d lookups, want one of each", mails.sent, h.lookups.Load())
		}
	})
}

func TestAScheduledRunCallsTheLookupOfEachRoute(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, h *harness) {
		h.addMailRoute(0, new(mailer).send)
		h.after = failOnce("order-17", errBank)
		h.sendOfType("refund", "order-17")
		h.deliver(mapping{}, h.process(), h.receive(1))
		<-time.After(10 * time.Minute)
		if got := h.state("order-17"); got != store.StateUnknown {
			t.Fatalf("before the scheduled run, the refund is %v, want unknown", got)
		}
		if err := h.invoke(h.process(), schedule); err != nil || h.state("order-17") != store.StateCompleted {
			t.Errorf("the scheduled run returned %v and left the refund %v, want it completed",
				err, h.state("order-17"))
		}
	})
}

func TestRouteConcurrencyLimitAppliesWithinBatch(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, h *harness) {
		var mails mailer
		h.addMailRoute(2, mails.send)
		h.sendOfType("mail", numbered(9)...)
		h.sendOfType("refund", "order-17")
		began := time.Now()
		h.before = func(context.Context, string) error {
			if waited := time.Since(began); waited >= time.Second {
				t.Errorf("the refund waited %v behind the emails", waited)
			}
			return nil
		}
		invocations := h.poll(mapping{})
		h.wantPaid(0, "order-17")
		if mails.sent != 9 || mails.maxConcurrent != 2 || invocations != 1 {
			t.Errorf("got %d emails, %d concurrently, in %d invocations, want 9, 2 and 1",
				mails.sent, mails.maxConcurrent, invocations)
		}
	})
}

// Messages cannot be held between invocations, so emails that do not get to run in time return to the queue.
func TestMessagesOverRouteLimitAreRedeliveredNotDeadLettered(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, h *harness) {
		var mails mailer
		h.addMailRoute(1, mails.send)
		h.sendOfType("mail", numbered(40)...)
		h.poll(mapping{size: 40})
		h.wantPaid(0)
		if mails.sent != 40 || mails.maxConcurrent != 1 {
			t.Errorf("got %d emails, %d concurrently, want 40 and 1", mails.sent, mails.maxConcurrent)
		}
	})
}
