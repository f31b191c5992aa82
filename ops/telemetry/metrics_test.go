package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func done(context.Context, *dedupe.Operation, refund) (string, error) { return "done", nil }

// The ratios of replays and refusals can be computed from one counter, and its numbers are those of the deliveries.
func TestDeliveriesByWhatBecameOfThem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{Destination: "refunds"})
		r.queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`), message("c", `{"amount":1}`))
		r.work(time.Second, done, consumer.Config{})
		r.queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":2}`),
			message("", `{"amount":1}`), message("no key", `{"amount":1}`))
		r.work(time.Second,
			func(context.Context, *dedupe.Operation, refund) (string, error) { panic("boom") }, consumer.Config{})
		for _, c := range []struct {
			want   float64
			metric string
			labels []attribute.KeyValue
		}{
			{7, "claimonce.deliveries", nil},
			{
				3, "claimonce.deliveries",
				[]attribute.KeyValue{
					attribute.String("claimonce.outcome", "claimed"),
					attribute.String("claimonce.disposition", "acked"),
				},
			},
			{1, "claimonce.deliveries", []attribute.KeyValue{attribute.String("claimonce.outcome", "replay")}},
			{1, "claimonce.deliveries", []attribute.KeyValue{attribute.String("claimonce.outcome", "mismatch")}},
			{
				1, "claimonce.dead_letters",
				[]attribute.KeyValue{attribute.String("claimonce.reason", deadletter.KeyReuse)},
			},
			{
				1, "claimonce.dead_letters",
				[]attribute.KeyValue{attribute.String("claimonce.reason", deadletter.MissingKey)},
			},
			{
				1, "claimonce.dead_letters",
				[]attribute.KeyValue{attribute.String("claimonce.reason", deadletter.MalformedKey)},
			},
			{7, "messaging.client.consumed.messages", []attribute.KeyValue{
				attribute.String("messaging.system.name", "aws.sqs"),
				attribute.String("messaging.destination.name", "refunds"),
				attribute.String("messaging.operation.name", "process"),
			}},
			{
				3, "messaging.process.duration",
				[]attribute.KeyValue{attribute.String("messaging.system.name", "aws.sqs")},
			},
			{
				3, "claimonce.decisions",
				[]attribute.KeyValue{
					attribute.String("claimonce.event", "complete"), attribute.String("claimonce.to", "completed"),
				},
			},
			{5, "claimonce.store.duration", []attribute.KeyValue{attribute.String("claimonce.event", "claim")}},
		} {
			if got := r.sum(c.metric, c.labels...); got != c.want {
				t.Errorf("%s%v: got %v, want %v", c.metric, c.labels, got, c.want)
			}
		}
	})
}

func TestIncidents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		r.queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`), message("c", `{"amount":1}`))
		r.work(300*time.Millisecond, func(_ context.Context, op *dedupe.Operation, _ refund) (string, error) {
			switch op.Key().ID {
			case "a":
				panic("boom")
			case "b":
				return "", dedupe.Unknown(errors.New("no answer"))
			}
			return "done", nil
		}, consumer.Config{Recovery: ledgertest.Marked()})
		for kind, want := range map[string]float64{
			"handler_panicked": 1, "outcome_unknown": 1,
			"nothing_begun": 1, "lease_abandoned": 0,
		} {
			if got := r.sum("claimonce.incidents", attribute.String("claimonce.kind", kind)); got != want {
				t.Errorf("%s: got %v, want %v", kind, got, want)
			}
		}
	})
}

// How many outcomes are unknown is a number of its own, beside all that needs attention.
func TestUnknownOutcomesAreCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		r.queue.Send(message("unknown", `{"amount":1}`), message("exhausted", `{"amount":1}`))
		r.work(5*time.Minute, func(_ context.Context, op *dedupe.Operation, _ refund) (string, error) {
			if op.Key().ID == "unknown" {
				return "", dedupe.Unknown(errors.New("no answer"))
			}
			return "", dedupe.NotCommitted(errors.New("down"))
		}, consumer.Config{
			Ledger:   dedupe.Config{AttemptBound: 5},
			Recovery: asksInVain(),
		})
		unknown, all := r.sum("claimonce.unknown.records"), r.sum("claimonce.attention.records")
		if unknown != 1 || all != 2 {
			t.Errorf("%v unknown of %v that need attention, want 1 of 2", unknown, all)
		}
	})
}

// A producer can invent tenants, keys and ids without end; the number of series must not follow.
func TestNoSeriesForEachKeyOrTenant(t *testing.T) {
	t.Parallel()
	for tenants, want := range map[int]int{0: 0, 3: 4} { // the three, and all others as one
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, telemetry.Config{Tenants: tenants})
			for i := range 50 {
				r.queue.Send(message(fmt.Sprint("key-", i), `{"amount":1}`, "Tenant", fmt.Sprint("tenant-", i)))
			}
			r.work(time.Second, done, consumer.Config{Tenant: consumer.TenantAttribute("Tenant")})
			seen, of := map[string]bool{}, map[string]int{}
			for _, s := range r.collect() {
				of[s.name]++
				if v, ok := s.labels.Value("claimonce.tenant"); ok {
					seen[v.AsString()] = true
				}
			}
			if len(seen) != want || want > 0 && !seen["other"] {
				t.Errorf("Tenants %d: series of %d tenants, want %d: %v", tenants, len(seen), want, seen)
			}
			for name, n := range of {
				if n > 20 {
					t.Errorf("Tenants %d: %s has %d series after 50 messages of 50 tenants", tenants, name, n)
				}
			}
			if got := r.sum("claimonce.deliveries"); got != 50 {
				t.Errorf("Tenants %d: %v deliveries, want 50", tenants, got)
			}
		})
	}
}

// Counting costs next to nothing beside one call to a store.
func TestCountingAllocatesLittle(t *testing.T) {
	r := newRig(t, telemetry.Config{Tenants: 10})
	cfg := r.Consumer(consumer.Config{})
	key := dedupe.Key{Tenant: "t", Operation: operation, ID: "k"}
	event := consumer.Event{
		Key: key, MessageID: "m", Disposition: queue.Acked, Outcome: dedupe.OutcomeClaimed, Ran: true,
	}
	decision := dedupe.Observation{
		Key: key, Event: "claim", To: store.StateInProgress,
		Outcome: dedupe.OutcomeClaimed, StoreTime: time.Millisecond,
	}
	ctx := t.Context()
	got := testing.AllocsPerRun(100, func() {
		cfg.Ledger.Observe(ctx, decision)
		cfg.Observe(ctx, event)
	})
	if got > 4 {
		t.Errorf("a delivery's claim and end cost %v allocations, want at most 4", got)
	}
}

func TestNamesOfSystems(t *testing.T) {
	t.Parallel()
	for got, want := range map[string]attribute.KeyValue{
		telemetry.SQS: semconv.MessagingSystemNameAWSSQS, telemetry.Kafka: semconv.MessagingSystemNameKafka,
	} {
		if got != want.Value.AsString() {
			t.Errorf("got %s, want %s", got, want.Value.AsString())
		}
	}
}

func TestSettingsThatAreWrong(t *testing.T) {
	t.Parallel()
	for _, cfg := range []telemetry.Config{
		{}, {System: telemetry.Kafka, Tenants: -1}, {System: telemetry.Kafka, Tenants: 1_000_000},
	} {
		if _, err := telemetry.New(cfg); err == nil {
			t.Errorf("%+v was accepted", cfg)
		}
	}
}

// A round is named after its item, so as a label it would make a series for each invoice.
func TestRoundsOfALoopAreNoLabels(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		r.queue.Send(message("k", `{"amount":1}`))
		r.work(time.Hour, func(ctx context.Context, op *dedupe.Operation, _ refund) (string, error) {
			return dedupe.Step(ctx, op, "pay/inv_17", func(context.Context, string) (string, error) {
				return "", errors.New("pay/inv_17 timed out")
			})
		}, consumer.Config{Recovery: asksInVain()})
		if r.sum("claimonce.reconcile.records") == 0 {
			t.Error("got no question of the reconciler, want some")
		}
		for _, s := range r.collect() {
			if labels := s.labels.Encoded(attribute.DefaultEncoder()); strings.Contains(labels, "inv_17") {
				t.Errorf("%s has the labels %s, want none with the round", s.name, labels)
			}
		}
	})
}
