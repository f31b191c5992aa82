package main

import (
	"testing"

	"github.com/claimonce/claimonce/queue"
)

// An id that is another one at each attempt is told from what a producer copies its key to.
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
		{"message_id", uuid, uuid, attemptLong},
		{"MessageId", uuid, uuid, attemptLong},
		{"x-msg-id", uuid, uuid, attemptLong},
		{"X-Request-ID", uuid, uuid, attemptLong},
		{"x-amzn-RequestId", uuid, uuid, attemptLong},
		{"requestUuid", uuid, uuid, attemptLong},
		{"correlation_id", uuid, uuid, attemptLong},
		{"SpanId", "00f067aa0ba902b7", "00f067aa0ba902b7", attemptLong},
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", trace, attemptLong},
		{
			"X-Amzn-Trace-Id", "Root=1-5759e988-bd862e3fe1be46a994272793;Sampled=1",
			"1-5759e988-bd862e3fe1be46a994272793", attemptLong,
		},
		{"event-id", uuid, uuid, perhapsLonger},
		{"event_id", ulid, ulid, perhapsLonger},
		{"ce_id", uuid, uuid, perhapsLonger},
		{"DeliveryId", uuid, uuid, perhapsLonger},

		{"order_id", uuid, uuid, longEnough},
		{"order_id", ulid, ulid, longEnough},
		{"idempotency_key", uuid, uuid, longEnough},
		{"Idempotency-Key", uuid, uuid, longEnough}, // itself
		{"X-Request-Key", uuid, uuid, longEnough},   // its older name
		{"ClientRequestToken", uuid, uuid, longEnough},
		{"refund_request_id", "RR-2026-17", "RR-2026-17", longEnough}, // a customer's request, not an attempt's
		{"payment_message", uuid, uuid, longEnough},
		{"message_id", ulid, uuid, longEnough},
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", "01", longEnough}, // by chance
		{"traceparent", "00-" + trace + "-00f067aa0ba902b7-01", trace[:12], longEnough},
		{"message_id", "", "", longEnough},
	} {
		m := &queue.Message{
			ID:         "m-1",
			Attributes: []queue.Attribute{{Name: "Other", Value: []byte("x")}, {Name: c.name, Value: []byte(c.value)}},
		}
		name, got := twin(m, c.key, queue.DefaultKeyAttribute, "X-Request-Key")
		if got != c.want || (name == "") != (c.want == longEnough) {
			t.Errorf("%s %s, key %s: got %q, %d, want %d", c.name, c.value, c.key, name, got, c.want)
		}
	}
	name, got := twin(&queue.Message{ID: uuid}, uuid, "", "")
	if got != attemptLong || name != "the broker's id of the message" {
		t.Errorf("the broker's own id: got %q, %d", name, got)
	}
}
