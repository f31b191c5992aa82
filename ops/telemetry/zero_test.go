package telemetry_test

import (
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/ops/telemetry"
)

// The first incident must be an increase, from a zero that was read before it.
func TestWhatIsRareBeginsAtZero(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		r.work(time.Second, done, consumer.Config{})
		for name, label := range map[string]attribute.KeyValue{
			"claimonce.incidents":    attribute.String("claimonce.kind", "effect_by_lost_owner"),
			"claimonce.dead_letters": attribute.String("claimonce.reason", deadletter.MissingKey),
			"claimonce.deliveries":   attribute.String("claimonce.outcome", "replay"),
		} {
			found := false
			for _, s := range r.collect() {
				found = found || s.name == name && s.has(label) && s.value == 0
			}
			if !found {
				t.Errorf("%s has no series with %s=%s and the value 0", name, label.Key, label.Value.AsString())
			}
		}
	})
}
