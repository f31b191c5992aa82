package examplesource_test

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/tests/doctest/examplesource"
	"github.com/claimonce/claimonce/tests/doctest/examplesource/broker"
)

func TestExampleSourcePassesConformanceSuite(t *testing.T) {
	t.Parallel()
	adaptertest.Run(t, adaptertest.Harness{
		New:                  newQueue,
		VisibilityTimeout:    30 * time.Second,
		Resolution:           time.Millisecond,
		FakeTime:             true,
		BinaryBodies:         true,
		EmptyAttributeValues: true,
		UntypedAttributes:    true,
	})
}

func newQueue(context.Context) (*adaptertest.Queue, error) {
	client := broker.New("work", "dead")
	cfg := examplesource.Config{Client: client, Queue: "work", DeadLetters: "dead", Visibility: 30 * time.Second}
	return &adaptertest.Queue{
		Open: func(context.Context) (queue.Source, error) { return examplesource.New(cfg), nil },
		Send: func(ctx context.Context, m queue.Message) (string, error) {
			headers := map[string]string{}
			for _, a := range m.Attributes {
				headers[a.Name] = string(a.Value)
			}
			return client.Publish(ctx, "work", headers, m.Body)
		},
		DeadLetters: func(ctx context.Context) ([]adaptertest.DeadLetter, error) { return deadLetters(ctx, client) },
	}, nil
}

func deadLetters(ctx context.Context, client *broker.Client) (all []adaptertest.DeadLetter, err error) {
	n, _, err := client.Count(ctx, "dead")
	if n == 0 {
		return nil, err
	}
	letters, err := client.Pull(ctx, "dead", int(n), 0)
	for _, l := range letters {
		d := adaptertest.DeadLetter{Message: queue.Message{Body: l.Body}}
		for name, value := range l.Headers {
			d.Message.Attributes = append(d.Message.Attributes, queue.Attribute{Name: name, Value: []byte(value)})
		}
		d.Settlement.Reason = l.Headers[deadletter.AttributeReason]
		d.Settlement.Detail = l.Headers[deadletter.AttributeDetail]
		d.Settlement.Identity = l.Headers[deadletter.AttributeIdentity]
		d.Settlement.Attempts, _ = strconv.Atoi(l.Headers[deadletter.AttributeAttempts])
		all = append(all, d)
	}
	return all, err
}

// A refundEnv is a test fixture whose queue starts with one refund message. Its handler sends a receipt for each
// refund.
type refundEnv struct {
	t       *testing.T
	cfg     examplesource.Config
	records *memstore.Store
	down    bool // if true, every attempt fails
	paid    int
}

func newRefundEnv(t *testing.T) *refundEnv {
	t.Helper()
	client := broker.New("refunds", "dead", "receipts")
	cfg := examplesource.Config{Client: client, Queue: "refunds", DeadLetters: "dead", Visibility: 30 * time.Second}
	s := &refundEnv{t: t, cfg: cfg, records: memstore.New()}
	_, err := client.Publish(t.Context(), "refunds", map[string]string{"Idempotency-Key": "r-1"}, []byte(`{}`))
	s.must(err)
	return s
}

func (s *refundEnv) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *refundEnv) refund(ctx context.Context, op *dedupe.Operation, _ any) (string, error) {
	if s.down {
		return "", dedupe.NotCommitted(errors.New("a bug"))
	}
	s.paid++
	return "re_1", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: []byte(`{}`)})
}

func (s *refundEnv) runWorker() {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	cfg := s.cfg
	config := consumer.Config{
		Operation: "refund", Store: s.records, Handler: consumer.JSON(s.refund), Recovery: dedupe.AtMostOnce(),
		MaxAttempts: 3, Logger: slog.New(slog.DiscardHandler),
	}
	config.Source = examplesource.New(cfg)
	config.Dedupe.Sender = examplesource.Sender{Client: cfg.Client}
	s.must(consumer.Run(ctx, config))
}

func (s *refundEnv) pull(name string) broker.Message {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Hour)
	defer cancel()
	got, err := s.cfg.Client.Pull(ctx, name, 1, time.Hour)
	s.must(err)
	return got[0]
}

// redrive moves the only dead letter back to its queue, using the same code as the console and the CLI.
func (s *refundEnv) redrive() {
	s.t.Helper()
	ctx, cfg := s.t.Context(), s.cfg
	deduper, err := dedupe.NewClient(s.records, dedupe.Config{})
	s.must(err)
	client := &admin.Client{Dedupe: deduper, AuditSink: &audit.Memory{}}
	client.Queues = map[string]admin.Queue{"refund": examplesource.Queue(cfg)}
	routing := redrive.OperationRouting{Operations: []string{"refund"}}
	redriver, err := client.Queues["refund"].OpenRedriver(ctx)
	s.must(err)
	tool := redrive.Client{Triage: &triage.Client{Dedupe: client.Dedupe, AuditSink: client.AuditSink}}
	batch, err := tool.ReceiveDeadLetters(ctx, redrive.Redriver(*redriver), redrive.Filter{Routing: routing})
	s.must(err)
	if len(batch.DeadLetters) != 1 || batch.DeadLetters[0].Record.Key.ID != "r-1" {
		s.t.Fatalf("got dead letters %+v, want exactly one, for record r-1", batch.DeadLetters)
	}
	action := batch.RedriveAction(triage.Actor{Name: "ann", Reason: "fixed"}, redrive.Options{})
	s.must(batch.Apply(ctx, action, batch.DeadLetters, 0, func(_ redrive.DeadLetter, err error) error { return err }))
	s.must(batch.Close(ctx))
}

func TestRedrivenRefundIsPaidAndSendsItsReceipt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRefundEnv(t)
		s.down = true
		s.runWorker()
		if depth, err := examplesource.Queue(s.cfg).Depth(t.Context()); err != nil ||
			depth != (admin.QueueDepth{DeadLetters: 1}) {
			t.Fatalf("got %+v and %v, want only a dead letter", depth, err)
		}
		s.down = false
		s.redrive()
		s.runWorker()
		if key := s.pull("receipts").Headers[queue.DefaultKeyAttribute]; s.paid != 1 || key == "" {
			t.Errorf("got %d payments and a receipt with the key %q, want 1 and a key", s.paid, key)
		}
	})
}

func TestWorkerOnTheDeadLetterQueueDoesNotRunItsMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRefundEnv(t)
		s.down = true
		s.runWorker()

		s.down = false
		s.records = memstore.New() // The other worker has records of its own.
		s.cfg.Queue = "dead"
		s.cfg.DeadLetters = "receipts"
		s.runWorker()
		if reason := s.pull("receipts").Headers[deadletter.AttributeReason]; s.paid != 0 ||
			reason != deadletter.OtherQueue {
			t.Errorf("got %d payments and the reason %q, want none and %q", s.paid, reason, deadletter.OtherQueue)
		}
	})
}

// The worker needs both fields to dead-letter a message before the broker deletes it.
func TestMessagesReportWhenTheyExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, want := newRefundEnv(t), time.Now().Add(broker.Retention)
		time.Sleep(time.Hour)
		messages, err := examplesource.New(s.cfg).Receive(t.Context(), 1)
		s.must(err)
		if got := messages[0].EnqueuedAt.Add(messages[0].Retention); !got.Equal(want) {
			t.Errorf("got expiry at %v, want %v", got, want)
		}
	})
}

// A dead-lettered duplicate of a paid refund is redriven after the refund's record has expired. Only the original send
// time prevents a second payment.
func TestRedriveWithoutOriginalSendTimePaysTwice(t *testing.T) {
	t.Parallel()
	for keepsTime, want := range map[bool]int{false: 2, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			ctx, s := t.Context(), newRefundEnv(t)
			client := s.cfg.Client
			source := examplesource.New(s.cfg)
			messages, err := source.Receive(ctx, 1)
			s.must(err)
			_, err = source.Settle(ctx, messages[0], queue.Settlement{Disposition: queue.DeadLettered})
			s.must(err)
			_, err = client.Publish(ctx, "refunds", map[string]string{"Idempotency-Key": "r-1"}, []byte(`{}`))
			s.must(err)
			s.runWorker()
			time.Sleep(40 * 24 * time.Hour)

			dead := s.pull("dead")
			if !keepsTime {
				delete(dead.Headers, deadletter.AttributeSentAt) // Wrong: the copy now looks new.
			}
			_, err = client.Publish(ctx, "refunds", dead.Headers, dead.Body)
			s.must(err)
			s.runWorker()
			if s.paid != want {
				t.Errorf("keepsTime=%t: got %d payments, want %d", keepsTime, s.paid, want)
			}
		})
	}
}
