package consumer_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

func TestKeyThatAnotherSubscriberCompletedIsNotSkipped(t *testing.T) {
	t.Parallel()
	type worker struct {
		source, group string
		pays          bool
	}
	const setAside = deadletter.OtherSubscriber
	const eu, us = "the topic a in the group g of the cluster eu", "the topic a in the group g of the cluster us"
	for name, c := range map[string]struct {
		first, second worker
		want          string // the dead letter's reason, or "" if the message is skipped
	}{
		"two jobs":              {worker{source: "mail"}, worker{source: "ship"}, setAside},
		"a payment after a job": {worker{source: "mail"}, worker{source: "pay", pays: true}, setAside},
		"a job after a payment": {worker{source: "pay", pays: true}, worker{source: "mail"}, setAside},
		"two payments":          {worker{source: "pay", pays: true}, worker{source: "urgent", pays: true}, ""},
		"one queue":             {worker{source: "mail"}, worker{source: "mail"}, ""},
		"a chosen group":        {worker{source: "mail"}, worker{source: "urgent", group: "mailers"}, ""},
		"a standby cluster":     {worker{source: eu}, worker{source: us}, ""},
		"a record has no group": {worker{}, worker{source: "mail"}, ""},
	} {
		withDeployEnv(t, func(t *testing.T, s *deployEnv) {
			var last consumer.Event
			for _, w := range []worker{c.first, c.second} {
				cfg := consumer.Config{
					Source: namedSource{s.queue.Source(), w.source}, Dedupe: dedupe.Config{ReconcileGroup: w.group},
					Handler: refundJob(s.bank), Recovery: dedupe.AtLeastOnce(),
					Observe: func(_ context.Context, e consumer.Event) { last = e },
				}
				if w.pays {
					cfg.Handler, cfg.Recovery = refundCall(s.bank.withKey), dedupe.SameKey(oneDay)
				}
				s.send()
				s.runFor(time.Minute, cfg)
			}
			s.want("refund", "completed")
			if last.Reason != c.want || (last.Disposition == queue.Acked) != (c.want == "") {
				t.Errorf("%s: got %v with the reason %q, want %q", name, last.Disposition, last.Reason, c.want)
			}
		})
	}
}

func TestPayerWarnsOnceOfAnotherSubscriberWhoseKeysItSkips(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		for _, c := range []struct {
			source   string
			warnings int
		}{{"blue", 0}, {"green", 1}} {
			var log basetest.SyncBuffer
			s.send()
			s.send()
			s.runFor(time.Minute, consumer.Config{
				Source: namedSource{s.queue.Source(), c.source}, Logger: slog.New(slog.NewTextHandler(&log, nil)),
				Handler: refundCall(s.bank.withKey), Recovery: dedupe.SameKey(oneDay),
			})
			basetest.WantEqual(t, "warnings of "+c.source, strings.Count(log.String(), "completed_by="), c.warnings)
		}
		s.want("refund", "completed")
	})
}

func TestReconcilerSendsOnlyItsOwnGroupsOutboxMessages(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		brokerDown := outbox.SendFunc(func(context.Context, store.OutboxBatch) error { return errBroken })
		client, err := dedupe.NewClient(s.records, dedupe.Config{ReconcileGroup: "eu", Sender: brokerDown})
		basetest.Must(t, err)
		_, err = dedupe.Do(t.Context(), client, refundKey, []byte(`{}`), dedupe.AtLeastOnce(),
			func(ctx context.Context, op *dedupe.Operation) (string, error) {
				return "", outbox.Send(ctx, op, dedupe.OutboxMessage{To: "receipts", Body: []byte(`{}`)})
			})
		if !errors.Is(err, errBroken) {
			t.Fatalf("got %v, want the broker's error", err)
		}
		for _, c := range []struct {
			group string
			want  int
		}{{"us", 0}, {"eu", 1}} {
			var sender workertest.RecordingSender
			s.runFor(time.Hour, consumer.Config{
				Source:  namedSource{s.queue.Source(), c.group},
				Dedupe:  dedupe.Config{Sender: outbox.SendFunc(sender.Send)},
				Handler: refundJob(s.bank), Recovery: dedupe.AtLeastOnce(),
			})
			basetest.WantEqual(t, "messages sent by "+c.group, len(sender.SentIDs()), c.want)
		}
	})
}

// A lateNamedSource learns its full name in its check, as a Kafka source does.
type lateNamedSource struct {
	queue.Source

	name *string
}

func (s lateNamedSource) Describe() queue.Capabilities {
	caps := s.Source.Describe()
	caps.Name = cmp.Or(*s.name, "partial")
	caps.Check = func(context.Context) error {
		*s.name = "complete"
		return nil
	}
	return caps
}

func TestReconcilerUsesTheNameThatTheSourceLearnsInItsCheck(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		s.bank.after = failEffect("refund", context.DeadlineExceeded)
		cfg := refunder(s.queue, "", s.bank)
		cfg.Source = lateNamedSource{s.queue.Source(), new("")}
		s.send()
		s.runFor(time.Hour, cfg)
		s.want("refund", "completed")
		basetest.WantEqual(t, "the stored group", s.record().Recovery.ReconcileGroup, "complete")
	})
}

func TestOnlyRepeatableJobsStartWithoutADeadLetterQueue(t *testing.T) {
	t.Parallel()
	withDeployEnv(t, func(t *testing.T, s *deployEnv) {
		job := consumer.Route{Operation: "mail", Handler: refundJob(s.bank), Recovery: dedupe.AtLeastOnce()}
		refund := consumer.Route{Operation: "refund", Handler: refundJob(s.bank), Recovery: dedupe.AtMostOnce()}
		for want, routes := range map[error][]consumer.Route{nil: {job}, queue.ErrMisconfigured: {job, refund}} {
			worker, err := consumer.New(consumer.Config{
				Source: withoutDeadLetters{s.queue.Source()}, Store: s.records, Routes: routes,
			})
			basetest.Must(t, err)
			if err := worker.Check(t.Context()); !errors.Is(err, want) {
				t.Errorf("%d routes: got %v, want %v", len(routes), err, want)
			}
		}
	})
}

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

func TestMessageIsNotSkippedBecauseOfTheRecordThatSentIt(t *testing.T) {
	t.Parallel()
	const body = `{"amount":1}`
	accept := func(context.Context, store.OutboxBatch) error { return nil }
	for name, c := range map[string]struct {
		sent      dedupe.OutboxMessage
		replay    store.ReplayMode
		senderKey string
		isOwn     bool
	}{
		"its own message":        {dedupe.OutboxMessage{To: "payments"}, store.ReplayStored, "k", true},
		"its erased message":     {dedupe.OutboxMessage{To: "payments"}, store.ReplayNever, "k", true},
		"another sender":         {dedupe.OutboxMessage{To: "payments"}, store.ReplayStored, "other", false},
		"a receipt":              {dedupe.OutboxMessage{To: "receipts"}, store.ReplayNever, "k", false},
		"a next stage, same key": {dedupe.OutboxMessage{To: "payments", Operation: "book"}, "", "k", false},
		"its own attributes": {
			dedupe.OutboxMessage{To: "payments", Attributes: map[string]string{"stage": "pay"}}, "", "k", true,
		},
		"another routing attribute": {
			dedupe.OutboxMessage{To: "payments", Attributes: map[string]string{"Stage": "book"}}, "", "k", false,
		},
		"an added routing attribute": {
			dedupe.OutboxMessage{To: "payments", Attributes: map[string]string{"Next": "book"}}, "", "k", false,
		},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			api, err := dedupe.NewClient(h.Store, dedupe.Config{Sender: outbox.SendFunc(accept)})
			basetest.Must(t, err)
			c.sent.Key, c.sent.Body = "k", []byte(body)
			_, err = dedupe.Do(t.Context(), api, keyOf("k"), []byte(body), dedupe.AtLeastOnce(),
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					results.Replay(op, c.replay)
					return "", outbox.Send(ctx, op, c.sent)
				})
			basetest.Must(t, err)
			m := message("k", body)
			m.Topic = "payments"
			m.Attributes = append(m.Attributes, attr("Operation-Key", c.senderKey), attr("Stage", "pay"))
			h.Queue.Send(m)
			h.RunWorkerFor(time.Minute)
			h.WantNoHandlerRuns()
			if c.isOwn {
				h.WantDeadLetter(m.ID, deadletter.OperationNameShared)
			} else if dead := h.Queue.DeadLetters(); len(dead) > 0 {
				t.Errorf("%s: got the dead letter %q, want a skipped duplicate", name, dead[0].Reason)
			}
		})
	}
}
