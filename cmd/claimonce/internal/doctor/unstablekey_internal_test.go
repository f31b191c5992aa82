package doctor

import (
	"testing"

	"github.com/claimonce/claimonce/queue"
)

// A key that copies a per-attempt id is a mistake. A key that copies a business id is not.
func TestTwinsOfTheKey(t *testing.T) {
	const (
		uuid  = "0b7e3c2a-5c0f-4c8e-9a50-2f6f0a7f1c11"
		ulid  = "01JGFJJZ008H7ZJ5M0C3V4T6QX"
		trace = "4bf92f3577b34da6a3ce929d0e0e4736"
	)
	for _, c := range []struct {
		name, value, key string
		want             lifetime
	}{
		{"message_id", uuid, uuid, perAttempt},
		{"MessageId", uuid, uuid, perAttempt},
		{"x-msg-id", uuid, uuid, perAttempt},
		{"X-Request-ID", uuid, uuid, perAttempt},
		{"x-amzn-RequestId", uuid, uuid, perAttempt},
		{"requestUuid", uuid, uuid, perAttempt},
		{"correlation_id", uuid, uuid, perAttempt},
		{"SpanId", "00f067aa0ba902b7", "00f067aa0ba902b7", perAttempt},
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", trace, perAttempt},
		{
			"X-Amzn-Trace-Id", "Root=1-5759e988-bd862e3fe1be46a994272793;Sampled=1",
			"1-5759e988-bd862e3fe1be46a994272793", perAttempt,
		},
		{"event-id", uuid, uuid, maybePerAttempt},
		{"event_id", ulid, ulid, maybePerAttempt},
		{"ce_id", uuid, uuid, maybePerAttempt},
		{"DeliveryId", uuid, uuid, maybePerAttempt},

		{"order_id", uuid, uuid, stable},
		{"order_id", ulid, ulid, stable},
		{"idempotency_key", uuid, uuid, stable},
		{"Idempotency-Key", uuid, uuid, stable}, // itself
		{"X-Request-Key", uuid, uuid, stable},   // its older name
		{"ClientRequestToken", uuid, uuid, stable},
		{"refund_request_id", "RR-2026-17", "RR-2026-17", stable}, // a customer's request, not an attempt's
		{"payment_message", uuid, uuid, stable},
		{"message_id", ulid, uuid, stable},
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", "01", stable}, // by chance
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", trace[:12], stable},
		{"message_id", "", "", stable},
	} {
		m := &queue.Message{
			ID:         "m-1",
			Attributes: []queue.Attribute{{Name: "Other", Value: []byte("x")}, {Name: c.name, Value: []byte(c.value)}},
		}
		name, got := unstableID(m, c.key, queue.DefaultKeyAttribute, "X-Request-Key")
		if got != c.want || (name == "") != (c.want == stable) {
			t.Errorf("%s %s, key %s: got %q, %d, want %d", c.name, c.value, c.key, name, got, c.want)
		}
	}
	name, got := unstableID(&queue.Message{ID: uuid}, uuid, "", "")
	if got != perAttempt || name != "the broker's id of the message" {
		t.Errorf("the broker's own id: got %q, %d", name, got)
	}
}
