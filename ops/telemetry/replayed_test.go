package telemetry_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/telemetry"
)

func TestUSR17_SpanOfAReplayedFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, telemetry.Config{})
		for range 2 {
			r.queue.Send(message("k", `{"amount":1}`))
			r.work(time.Minute, func(context.Context, *dedupe.Operation, refund) (string, error) {
				return "", dedupe.Permanent(errors.New("declined"))
			}, consumer.Config{})
		}
		for i, want := range []bool{false, true} {
			got := r.spans.Ended()[i].Attributes()
			if !slices.Contains(got, attribute.Bool("claimonce.replayed", want)) {
				t.Errorf("got %v, want claimonce.replayed=%v", got, want)
			}
		}
	})
}
