package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	semconv "go.opentelemetry.io/otel/semconv/v1.45.0"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func done(context.Context, *dedupe.Operation, refund) (string, error) { return "done", nil }

// A single counter counts every delivery by outcome, so the rates of duplicates and rejections can be derived from it.
func TestDeliveriesAreCountedByOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{Destination: "refunds"})
		h.queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`), message("c", `{"amount":1}`))
		h.work(time.Second, done, consumer.Config{})
		h.queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":2}`),
			message("", `{"amount":1}`), message("no\tkey", `{"amount":1}`))
		h.work(time.Second,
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
			{1, "claimonce.deliveries", []attribute.KeyValue{attribute.String("claimonce.outcome", "skipped")}},
			{1, "claimonce.deliveries", []attribute.KeyValue{attribute.String("claimonce.outcome", "key_reuse")}},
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
				3, "claimonce.transitions",
				[]attribute.KeyValue{
					attribute.String("claimonce.event", "complete"), attribute.String("claimonce.to", "completed"),
				},
			},
			{5, "claimonce.store.duration", []attribute.KeyValue{attribute.String("claimonce.event", "claim")}},
		} {
			if got := h.sum(c.metric, c.labels...); got != c.want {
				t.Errorf("%s%v: got %v, want %v", c.metric, c.labels, got, c.want)
			}
		}
	})
}

func TestIncidentsAreCountedByKind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("a", `{"amount":1}`), message("b", `{"amount":1}`), message("c", `{"amount":1}`))
		h.work(300*time.Millisecond, func(_ context.Context, op *dedupe.Operation, _ refund) (string, error) {
			switch op.Key().ID {
			case "a":
				panic("boom")
			case "b":
				return "", dedupe.Unknown(errors.New("no response"))
			}
			return "done", nil
		}, consumer.Config{Recovery: dedupetest.RecoveryWithoutLookups()})
		for kind, want := range map[string]float64{
			"handler_panicked": 1, "outcome_unknown": 1,
			"no_step": 1, "lease_expired": 0,
		} {
			if got := h.sum("claimonce.incidents", attribute.String("claimonce.kind", kind)); got != want {
				t.Errorf("%s: got %v, want %v", kind, got, want)
			}
		}
	})
}

// Unknown outcomes have their own gauge, in addition to being counted among the records that need attention.
func TestUnknownOutcomesAreCounted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("unknown", `{"amount":1}`), message("exhausted", `{"amount":1}`))
		h.work(5*time.Minute, func(_ context.Context, op *dedupe.Operation, _ refund) (string, error) {
			if op.Key().ID == "unknown" {
				return "", dedupe.Unknown(errors.New("no response"))
			}
			return "", dedupe.NotCommitted(errors.New("down"))
		}, consumer.Config{
			Dedupe:   dedupe.Config{MaxAttempts: 5},
			Recovery: failingLookupRecovery(),
		})
		unknown, all := h.sum("claimonce.unknown.records"), h.sum("claimonce.attention.records")
		if unknown != 1 || all != 2 {
			t.Errorf("got %v unknown records and %v that need attention, want 1 and 2", unknown, all)
		}
	})
}

// A producer can send any number of distinct tenants, keys and IDs, but the number of series must stay bounded.
func TestMetricCardinalityIsBounded(t *testing.T) {
	t.Parallel()
	for tenants, want := range map[int]int{0: 0, 3: 4} { // A limit of 3 gives three tenants plus "other".
		synctest.Test(t, func(t *testing.T) {
			h := newHarness(t, telemetry.Config{MaxTenants: tenants})
			for i := range 50 {
				h.queue.Send(message(fmt.Sprint("key-", i), `{"amount":1}`, "Tenant", fmt.Sprint("tenant-", i)))
			}
			h.work(time.Second, done, consumer.Config{Tenant: consumer.TenantAttribute("Tenant")})
			seen, of := map[string]bool{}, map[string]int{}
			for _, s := range h.collect() {
				of[s.name]++
				if v, ok := s.labels.Value("claimonce.tenant"); ok {
					seen[v.AsString()] = true
				}
			}
			if len(seen) != want || want > 0 && !seen["other"] {
				t.Errorf("MaxTenants %d: got series for %d tenants, want %d: %v", tenants, len(seen), want, seen)
			}
			for name, n := range of {
				if n > len(dlqmeta.Reasons())+2 { // The dead-letter metric has the most series.
					t.Errorf("MaxTenants %d: %s has %d series after 50 messages from 50 tenants", tenants, name, n)
				}
			}
			if got := h.sum("claimonce.deliveries"); got != 50 {
				t.Errorf("MaxTenants %d: got %v deliveries, want 50", tenants, got)
			}
		})
	}
}

// The cost of recording metrics should be negligible compared to a single call to the store.
func TestRecordingMetricsStaysWithinAllocationBudget(t *testing.T) {
	h := newHarness(t, telemetry.Config{MaxTenants: 10})
	cfg := h.InstrumentConsumer(consumer.Config{})
	key := dedupe.Key{Tenant: "t", Operation: operation, ID: "k"}
	event := consumer.Event{
		Key: key, MessageID: "m", Disposition: queue.Acked, Outcome: outcome.Claimed, Ran: true,
	}
	decision := dedupe.Transition{
		Key: key, Event: "claim", To: dedupe.StateInProgress,
		Outcome: outcome.Claimed, StoreTime: time.Millisecond,
	}
	ctx := t.Context()
	got := testing.AllocsPerRun(100, func() {
		cfg.Dedupe.Observe(ctx, decision)
		cfg.Observe(ctx, event)
	})
	if got > 4 {
		t.Errorf("observing one claim and one delivery took %v allocations, want at most 4", got)
	}
}

func TestSystemNamesMatchSemanticConventions(t *testing.T) {
	t.Parallel()
	for got, want := range map[string]attribute.KeyValue{
		telemetry.SQS: semconv.MessagingSystemNameAWSSQS, telemetry.Kafka: semconv.MessagingSystemNameKafka,
	} {
		if got != want.Value.AsString() {
			t.Errorf("got %s, want %s", got, want.Value.AsString())
		}
	}
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	t.Parallel()
	for _, cfg := range []telemetry.Config{
		{}, {System: telemetry.Kafka, MaxTenants: -1}, {System: telemetry.Kafka, MaxTenants: 1_000_000},
	} {
		if _, err := telemetry.New(cfg); err == nil {
			t.Errorf("%+v was accepted", cfg)
		}
	}
}

// A step in a loop is named after its item, so using the step name as a label would create a series for every invoice.
func TestLoopStepNamesAreNotUsedAsLabels(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("k", `{"amount":1}`))
		h.work(time.Hour, func(ctx context.Context, op *dedupe.Operation, _ refund) (string, error) {
			return dedupe.Step(ctx, op, "pay/inv_17", func(context.Context, string) (string, error) {
				return "", errors.New("pay/inv_17 timed out")
			})
		}, consumer.Config{Recovery: failingLookupRecovery()})
		if h.sum("claimonce.reconcile.records") == 0 {
			t.Error("the reconciler made no lookups, want at least one")
		}
		for _, s := range h.collect() {
			if labels := s.labels.Encoded(attribute.DefaultEncoder()); strings.Contains(labels, "inv_17") {
				t.Errorf("%s has labels %s, want none that contain the invoice ID", s.name, labels)
			}
		}
	})
}

// Counters of rare events must be exported at zero from the start, or the first event would not show up as an increase.
func TestRareEventCountersStartAtZero(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.work(time.Second, done, consumer.Config{})
		for name, label := range map[string]attribute.KeyValue{
			"claimonce.incidents":    attribute.String("claimonce.kind", "effect_by_lost_owner"),
			"claimonce.dead_letters": attribute.String("claimonce.reason", deadletter.MissingKey),
			"claimonce.deliveries":   attribute.String("claimonce.outcome", "skipped"),
		} {
			found := false
			for _, s := range h.collect() {
				found = found || s.name == name && s.has(label) && s.value == 0
			}
			if !found {
				t.Errorf("%s has no series with %s=%s and the value 0", name, label.Key, label.Value.AsString())
			}
		}
	})
}

func opLabel(operation string) attribute.KeyValue {
	return attribute.String("claimonce.operation", operation)
}

// startTwoRouteWorker starts a worker with two routes: mail, which succeeds, and refund, whose bank is down. Only the
// refund route has a lookup function.
func (h *harness) startTwoRouteWorker() (stop func()) {
	h.t.Helper()
	pay := func(context.Context, *dedupe.Operation, refund) (string, error) {
		return "", dedupe.Unavailable(errors.New("connection refused"))
	}
	c, err := h.NewConsumer(consumer.Config{
		Source: h.queue.Source(), Store: h.store, Logger: slog.New(slog.DiscardHandler),
		Routes: []consumer.Route{
			{Operation: "mail", Handler: consumer.JSON(done), Recovery: dedupe.AtLeastOnce()},
			{Operation: "refund", Handler: consumer.JSON(pay), Recovery: failingLookupRecovery()},
		},
	})
	if err != nil {
		h.t.Fatal(err)
	}
	w := workertest.StartWorker(h.t, c)
	return func() { w.Stop() }
}

// find returns the value of a series, or -1 if it is not exported.
func find(all []series, name string, labels ...attribute.KeyValue) int {
	for _, s := range all {
		if s.name == name && s.has(labels...) {
			return int(s.value)
		}
	}
	return -1
}

func TestFailuresAreAttributedToTheAffectedRoute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		h.queue.Send(message("a", "{}", queue.DefaultOperationAttribute, "refund"))
		defer h.startTwoRouteWorker()()
		for i := range 10 {
			h.queue.Send(message(fmt.Sprint(i), "{}", queue.DefaultOperationAttribute, "mail"))
			workertest.AdvanceFakeTime(time.Minute + 50*time.Millisecond)
		}
		part := func(name string) []attribute.KeyValue {
			return []attribute.KeyValue{attribute.String("claimonce.component", name)}
		}
		all := h.collect()
		for _, want := range []struct {
			name         string
			labels       []attribute.KeyValue
			refund, mail int
		}{
			{"claimonce.up", part("provider"), 0, 1},
			{"claimonce.up", part("store"), 1, 1},
			{"claimonce.up", part("reconciler"), 1, 1},
			{"claimonce.failing.age", nil, 600, 0},
			{"claimonce.messages.in_flight", nil, 1, 0},
			{"claimonce.attention.records", nil, 0, 0},
			{"claimonce.incidents", []attribute.KeyValue{attribute.String("claimonce.kind", "contradicted")}, 0, 0},
		} {
			refund := find(all, want.name, append(want.labels, opLabel("refund"))...)
			mail := find(all, want.name, append(want.labels, opLabel("mail"))...)
			if refund != want.refund || mail != want.mail {
				t.Errorf("got %d for refunds and %d for mails, want %+v", refund, mail, want)
			}
		}
	})
}

func TestUnroutedOperationsShareOneLabel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, telemetry.Config{})
		defer h.startTwoRouteWorker()()
		deadLetters := []attribute.KeyValue{
			opLabel("(no route)"), attribute.String("claimonce.reason", deadletter.UnknownOperation),
		}
		if got := find(h.collect(), "claimonce.dead_letters", deadLetters...); got != 0 {
			t.Errorf("at the start: got %d dead letters, want a series at 0", got)
		}
		for i := range 3 {
			h.queue.Send(message("a", "{}", queue.DefaultOperationAttribute, fmt.Sprint("typo-", i)))
		}
		workertest.AdvanceFakeTime(31 * time.Minute)
		all, seen := h.collect(), map[string]bool{}
		if got := find(all, "claimonce.dead_letters", deadLetters...); got != 3 {
			t.Errorf("got %d dead letters, want 3", got)
		}
		for _, s := range all {
			if s.name == "claimonce.start_time" { // This metric is per process, so it has no operation label.
				continue
			}
			label, _ := s.labels.Value("claimonce.operation")
			seen[label.AsString()] = true
		}
		want := []string{"(no route)", "mail", "refund"}
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, want) {
			t.Errorf("got operations %q, want %q", got, want)
		}
	})
}
