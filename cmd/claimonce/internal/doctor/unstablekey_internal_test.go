package doctor

import (
	"testing"

	"github.com/claimonce/claimonce/queue"
)

// Using a per-attempt ID as the key is a mistake, whereas using a business ID is fine.
func TestKeyCopiedFromPerAttemptIDIsDetected(t *testing.T) {
	const (
		uuid  = "0b7e3c2a-5c0f-4c8e-9a50-2f6f0a7f1c11"
		ulid  = "01JGFJJZ008H7ZJ5M0C3V4T6QX"
		trace = "4bf92f3577b34da6a3ce929d0e0e4736"
	)
	for _, c := range []struct {
		name, value, key string
		want             idLifetime
	}{
		{"message_id", uuid, uuid, lifetimePerAttempt},
		{"MessageId", uuid, uuid, lifetimePerAttempt},
		{"x-msg-id", uuid, uuid, lifetimePerAttempt},
		{"X-Request-ID", uuid, uuid, lifetimePerAttempt},
		{"x-amzn-RequestId", uuid, uuid, lifetimePerAttempt},
		{"requestUuid", uuid, uuid, lifetimePerAttempt},
		{"correlation_id", uuid, uuid, lifetimePerAttempt},
		{"SpanId", "00f067aa0ba902b7", "00f067aa0ba902b7", lifetimePerAttempt},
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", trace, lifetimePerAttempt},
		{
			"X-Amzn-Trace-Id", "Root=1-5759e988-bd862e3fe1be46a994272793;Sampled=1",
			"1-5759e988-bd862e3fe1be46a994272793", lifetimePerAttempt,
		},
		{"event-id", uuid, uuid, lifetimeMaybePerAttempt},
		{"event_id", ulid, ulid, lifetimeMaybePerAttempt},
		{"ce_id", uuid, uuid, lifetimeMaybePerAttempt},
		{"DeliveryId", uuid, uuid, lifetimeMaybePerAttempt},

		{"order_id", uuid, uuid, lifetimeStable},
		{"order_id", ulid, ulid, lifetimeStable},
		{"idempotency_key", uuid, uuid, lifetimeStable},
		{"Idempotency-Key", uuid, uuid, lifetimeStable}, // the key attribute itself
		{"X-Request-Key", uuid, uuid, lifetimeStable},   // the key attribute's former name
		{"ClientRequestToken", uuid, uuid, lifetimeStable},
		{"refund_request_id", "RR-2026-17", "RR-2026-17", lifetimeStable}, // a business ID, despite its name
		{"payment_message", uuid, uuid, lifetimeStable},
		{"message_id", ulid, uuid, lifetimeStable},
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", "01", lifetimeStable}, // a coincidental match
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", trace[:12], lifetimeStable},
		{"message_id", "", "", lifetimeStable},
	} {
		m := &queue.Message{
			ID:         "m-1",
			Attributes: []queue.Attribute{{Name: "Other", Value: []byte("x")}, {Name: c.name, Value: []byte(c.value)}},
		}
		name, got := findShortLivedIDWithKey(m, c.key, queue.DefaultKeyAttribute, "X-Request-Key")
		if got != c.want || (name == "") != (c.want == lifetimeStable) {
			t.Errorf("%s %s, key %s: got %q, %d, want %d", c.name, c.value, c.key, name, got, c.want)
		}
	}
	name, got := findShortLivedIDWithKey(&queue.Message{ID: uuid}, uuid, "", "")
	if got != lifetimePerAttempt || name != "the broker's message ID" {
		t.Errorf("the broker's own id: got %q, %d", name, got)
	}
}
