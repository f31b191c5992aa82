package doctest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// This file tests the settings shown in docs/keys.md.

// shippingJob returns the config of a job that increments *parcels each time it runs.
func shippingJob(parcels *int) consumer.Config {
	ship := func(context.Context, map[string]any) error { *parcels++; return nil }
	return consumer.Config{Operation: "ship", Handler: consumer.Job(ship), Recovery: dedupe.AtLeastOnce()}
}

// wantLastReason processes the messages and checks the dead-letter reason of the last one. The reason is empty if the
// message was acked.
func wantLastReason(t *testing.T, cfg consumer.Config, want string, messages ...queue.Message) {
	t.Helper()
	w := consumertest.New(t)
	w.Run(cfg, messages...)
	if got := w.Outcomes[len(messages)-1]; got.Reason != want {
		t.Errorf("got %+v, want reason %q", got, want)
	}
}

func TestResendWithNewEventIDIsDuplicateOnlyIfFieldIsVolatile(t *testing.T) {
	t.Parallel()
	first := consumertest.Message("", `{"event_id": "e-1", "order_id": "17", "address": "1 Elm St"}`)
	resent := consumertest.Message("", `{"event_id": "e-2", "order_id": "17", "address": "1 Elm St"}`)
	parcels := 0
	cfg := shippingJob(&parcels)
	cfg.Key = consumer.KeyField("/order_id")
	wantLastReason(t, cfg, deadletter.KeyReuse, first, resent)

	parcels = 0
	cfg.Key = consumer.KeyField("/order_id")
	cfg.Dedupe.Fingerprint.Volatile = []string{"/event_id"}
	wantLastReason(t, cfg, "", first, resent)
	if parcels != 1 {
		t.Errorf("got %d parcels, want 1", parcels)
	}
}

func TestSameKeyRunsOncePerTenant(t *testing.T) {
	t.Parallel()
	parcels := 0
	cfg := shippingJob(&parcels)
	cfg.Tenant = consumer.TenantAttribute("Tenant")
	wantLastReason(t, cfg, deadletter.MissingTenant,
		consumertest.Message("order-17", `{}`, "Tenant", "acme"),
		consumertest.Message("order-17", `{}`, "Tenant", "bolt"),
		consumertest.Message("order-17", `{}`))
	if parcels != 2 {
		t.Errorf("got %d parcels, want 2", parcels)
	}
}

func TestLateResendWithItsOriginalTimeDoesNotRun(t *testing.T) {
	t.Parallel()
	parcels := 0
	created := time.Now().AddDate(0, -2, 0).Format(time.RFC3339)
	m := consumertest.Message("order-17", `{}`, "Operation-Created-At", created)
	wantLastReason(t, shippingJob(&parcels), deadletter.OlderThanWindow, m)
	if parcels != 0 {
		t.Errorf("got %d parcels, want none", parcels)
	}
}

type Shipment struct{ ID, Address string }

func TestCloudEventDeliversItsPayloadOnce(t *testing.T) {
	t.Parallel()
	var shipped []Shipment
	ship := func(_ context.Context, s Shipment) error { shipped = append(shipped, s); return nil }
	cfg := consumer.Config{Operation: "ship", Recovery: dedupe.AtLeastOnce()}
	type shipmentEvent struct{ Data Shipment }
	cfg.Key = consumer.KeyField("/data/id")
	cfg.Dedupe.Fingerprint.Volatile = []string{"/id", "/time"} // These can change when the producer resends.
	cfg.Handler = consumer.Job(func(ctx context.Context, event shipmentEvent) error {
		return ship(ctx, event.Data)
	})
	const data = `"data": {"id": "17", "address": "1 Elm St"}`
	wantLastReason(t, cfg, "",
		consumertest.Message("", `{"id": "e-1", "time": "2026-06-01T12:00:00Z", `+data+`}`),
		consumertest.Message("", `{"id": "e-2", "time": "2026-06-01T12:01:00Z", `+data+`}`))
	if want := (Shipment{ID: "17", Address: "1 Elm St"}); len(shipped) != 1 || shipped[0] != want {
		t.Errorf("got %v, want only %v", shipped, want)
	}
}

func TestRejectedJSONRunsOnceAfterItIsCorrectedUnderTheSameKey(t *testing.T) {
	t.Parallel()
	corrected := consumertest.Message("order-17", `{"note": "Thanks \ufffd"}`)
	for _, body := range []string{
		`{"note": "Thanks \ud83d"}`, "{\"note\": \"\xf0\x9f\"}", `{"cents": 1, "Cents": 900}`, `{"cents": 1e1001}`,
	} {
		parcels, w := 0, consumertest.New(t)
		rejected := consumertest.Message("order-17", body)
		w.Run(shippingJob(&parcels), rejected, corrected, rejected)
		got := w.Outcomes[0]
		if got.Reason != deadletter.MalformedBody ||
			!strings.Contains(fmt.Sprint(got), "dead-letters.md#rejected-json") {
			t.Errorf("%s: got %+v, want a dead letter that links to the guide", body, got)
		}
		if parcels != 1 {
			t.Errorf("%s: got %d parcels, want 1", body, parcels)
		}
	}
}
