package telemetry_test

import (
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/ops/telemetry"
)

// The type of adapters/kafka fits without a conversion; that it does is seen when this compiles.
func TestPartitions(t *testing.T) {
	t.Parallel()
	r := newRig(t, telemetry.Config{System: telemetry.Kafka})
	err := telemetry.WatchPartitions(r.Telemetry, func() []kafka.Partition {
		return []kafka.Partition{
			{
				Topic: "refunds", Partition: 0, Position: 90, Committed: 80,
				End: 100, Open: 3, Since: time.Now().Add(-time.Hour),
			},
			{Topic: "refunds", Partition: 1, Position: -1, Committed: -1, End: 100},
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	first := attribute.String("messaging.destination.partition.id", "0")
	if lag, open := r.sum("claimonce.partition.lag"), r.sum("claimonce.partition.open", first); lag != 10 || open != 3 {
		t.Errorf("a lag of %v and %v open, want 10 and 3", lag, open)
	}
	if still := r.sum("claimonce.partition.stalled.age", first); still < 3600 {
		t.Errorf("it has stood still for %v s, want an hour", still)
	}
}
