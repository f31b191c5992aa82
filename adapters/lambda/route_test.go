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

// addMails puts a route for mails in front of the rig's refunds, whose route has the finder.
func (r *rig) addMails(workers int, send func(context.Context, refund) error) {
	r.change = func(c *consumer.Config) {
		c.Routes = []consumer.Route{
			{Operation: "mail", Handler: consumer.Job(send), Recovery: dedupe.AtLeastOnce(), Workers: workers},
			{Operation: c.Operation, Handler: c.Handler, Recovery: c.Recovery},
		}
		c.Operation, c.Handler, c.Recovery = "", consumer.Handler{}, dedupe.Recovery{}
		c.RoutingKey = consumer.KeyField("/type")
	}
}

func (r *rig) sendOfType(name string, ids ...string) {
	for _, id := range ids {
		body := fmt.Sprintf(`{"id":%q,"type":%q}`, id, name)
		must(r.client.SendMessage(r.t.Context(), &awssqs.SendMessageInput{QueueUrl: &r.url, MessageBody: &body}))
	}
}

// A mailer takes a second for each mail.
type mailer struct {
	mu                        sync.Mutex
	sent, running, mostAtOnce int
}

func (m *mailer) send(context.Context, refund) error {
	m.mu.Lock()
	m.running++
	m.mostAtOnce = max(m.mostAtOnce, m.running)
	m.mu.Unlock()
	<-time.After(time.Second)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running--
	m.sent++
	return nil
}

func TestARedeliveryAsksTheFinderOfItsOwnRoute(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, r *rig) {
		var mails mailer
		r.addMails(0, mails.send)
		r.after = once("order-17", errBank)
		r.sendOfType("refund", "order-17")
		r.sendOfType("mail", "order-17", "order-17")
		r.poll(mapping{cold: true})
		r.wantPaid(0, "order-17")
		if mails.sent != 1 || r.questions.Load() != 1 {
			t.Errorf("got %d mails and %d questions, want one of each", mails.sent, r.questions.Load())
		}
	})
}

func TestASweepAsksTheFinderOfEachRoute(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, r *rig) {
		r.addMails(0, new(mailer).send)
		r.after = once("order-17", errBank)
		r.sendOfType("refund", "order-17")
		r.deliver(mapping{}, r.process(), r.receive(1))
		<-time.After(10 * time.Minute)
		if got := r.state("order-17"); got != store.StateUnknown {
			t.Fatalf("before the sweep, the refund is %v, want unknown", got)
		}
		if err := r.invoke(r.process(), schedule); err != nil || r.state("order-17") != store.StateCompleted {
			t.Errorf("the sweep returned %v and left the refund %v, want it completed", err, r.state("order-17"))
		}
	})
}

func TestARouteKeepsItsLimitInsideABatch(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, r *rig) {
		var mails mailer
		r.addMails(2, mails.send)
		r.sendOfType("mail", numbered(9)...)
		r.sendOfType("refund", "order-17")
		began := time.Now()
		r.before = func(context.Context, string) error {
			if waited := time.Since(began); waited >= time.Second {
				t.Errorf("the refund waited %v behind the mails", waited)
			}
			return nil
		}
		invocations := r.poll(mapping{})
		r.wantPaid(0, "order-17")
		if mails.sent != 9 || mails.mostAtOnce != 2 || invocations != 1 {
			t.Errorf("got %d mails, %d at once, in %d invocations, want 9, 2 and 1",
				mails.sent, mails.mostAtOnce, invocations)
		}
	})
}

// An invocation holds nothing, so the mails that do not fit go back to the queue.
func TestMessagesBeyondARoutesLimitComeBackAndAreNoDeadLetters(t *testing.T) {
	t.Parallel()
	inBubble(t, "jobs", func(t *testing.T, r *rig) {
		var mails mailer
		r.addMails(1, mails.send)
		r.sendOfType("mail", numbered(40)...)
		r.poll(mapping{size: 40})
		r.wantPaid(0)
		if mails.sent != 40 || mails.mostAtOnce != 1 {
			t.Errorf("got %d mails, %d at once, want 40 and 1", mails.sent, mails.mostAtOnce)
		}
	})
}
