package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/ops/telemetry"
	"github.com/claimonce/claimonce/queue"
)

func of(operation string) attribute.KeyValue {
	return attribute.String("claimonce.operation", operation)
}

// startShop runs refunds, whose bank is down, beside mails. Only the refunds have a reconciler.
func (r *rig) startShop() (stop func()) {
	r.t.Helper()
	pay := func(context.Context, *dedupe.Operation, refund) (string, error) {
		return "", dedupe.Unavailable(errors.New("connection refused"))
	}
	c, err := r.NewConsumer(consumer.Config{
		Source: r.queue.Source(), Store: r.store, Logger: slog.New(slog.DiscardHandler),
		Routes: []consumer.Route{
			{Operation: "mail", Handler: consumer.JSON(done), Recovery: dedupe.AtLeastOnce()},
			{Operation: "refund", Handler: consumer.JSON(pay), Recovery: asksInVain()},
		},
	})
	if err != nil {
		r.t.Fatal(err)
	}
	w := workertest.StartWorker(r.t, c)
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

func TestTroubleOfOneRouteShowsUnderItsName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		r.queue.Send(message("a", "{}", queue.DefaultOperationAttribute, "refund"))
		defer r.startShop()()
		for i := range 10 {
			r.queue.Send(message(fmt.Sprint(i), "{}", queue.DefaultOperationAttribute, "mail"))
			workertest.Elapse(time.Minute + 50*time.Millisecond)
		}
		part := func(name string) []attribute.KeyValue {
			return []attribute.KeyValue{attribute.String("claimonce.part", name)}
		}
		all := r.collect()
		for _, want := range []struct {
			name         string
			labels       []attribute.KeyValue
			refund, mail int
		}{
			{"claimonce.up", part("provider"), 0, 1},
			{"claimonce.up", part("store"), 1, 1},
			{"claimonce.up", part("reconciler"), 1, 1},
			{"claimonce.failing.age", nil, 600, 0},
			{"claimonce.messages.held", nil, 1, 0},
			{"claimonce.attention.records", nil, 0, 0},
			{"claimonce.incidents", []attribute.KeyValue{attribute.String("claimonce.kind", "contradicted")}, 0, 0},
		} {
			refund := find(all, want.name, append(want.labels, of("refund"))...)
			mail := find(all, want.name, append(want.labels, of("mail"))...)
			if refund != want.refund || mail != want.mail {
				t.Errorf("got %d for refunds and %d for mails, want %+v", refund, mail, want)
			}
		}
	})
}

func TestUnknownTypesShareOneLabel(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		defer r.startShop()()
		letters := []attribute.KeyValue{
			of("(no route)"), attribute.String("claimonce.reason", deadletter.UnknownOperation),
		}
		if got := find(r.collect(), "claimonce.dead_letters", letters...); got != 0 {
			t.Errorf("at the start: got %d dead letters, want a series at 0", got)
		}
		for i := range 3 {
			r.queue.Send(message("a", "{}", queue.DefaultOperationAttribute, fmt.Sprint("typo-", i)))
		}
		workertest.Elapse(31 * time.Minute)
		all, seen := r.collect(), map[string]bool{}
		if got := find(all, "claimonce.dead_letters", letters...); got != 3 {
			t.Errorf("got %d dead letters, want 3", got)
		}
		for _, s := range all {
			label, _ := s.labels.Value("claimonce.operation")
			seen[label.AsString()] = true
		}
		want := []string{"(no route)", "mail", "refund"}
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, want) {
			t.Errorf("got the operations %q, want %q", got, want)
		}
	})
}
