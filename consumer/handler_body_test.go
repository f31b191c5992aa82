package consumer_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// deliverWrapped runs a job for T on a body as Kafka Connect wraps it. It returns the values that the job got.
func deliverWrapped[T any](r *rig, id string) (got []T) {
	r.Config.Recovery = dedupe.AtLeastOnce()
	r.Config.Handler = consumer.Job(func(_ context.Context, v T) error {
		got = append(got, v)
		return nil
	})
	m := message("k", `{"schema": {"type": "struct"}, "payload": {"amount": 42}}`)
	m.ID = id
	r.Queue.Send(m)
	r.Work(time.Second)
	return got
}

func TestBodyOfWhichNoMemberFitsKeepsItsKeyUnused(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		if got := deliverWrapped[order](r, "first"); got != nil {
			t.Errorf("the handler ran with %v", got)
		}
		r.WantDead("first", deadletter.MalformedBody)
		r.WantState("k", store.StateAbsent)
		got := deliverWrapped[struct{ Payload order }](r, "redriven")
		if len(got) != 1 || got[0].Payload.Amount != 42 {
			t.Errorf("the corrected handler got %v, want 42 once", got)
		}
	})
}

func TestAdviceForABodyOfWhichNoMemberFitsKeepsTheFingerprint(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		deliverWrapped[struct{}](r, "first")
		reruns := len(deliverWrapped[order](r, "duplicate"))
		detail := r.WantDead("duplicate", deadletter.MalformedBody).Detail
		for _, want := range []string{"never resend it under another key", "add a field", "json.RawMessage"} {
			if !strings.Contains(detail, want) || len(detail) > 500 {
				t.Errorf("got %q, want %q within 500 bytes", detail, want)
			}
		}
		reruns += len(deliverWrapped[struct{ Schema any }](r, "with a field"))
		reruns += len(deliverWrapped[json.RawMessage](r, "raw"))
		if letters := len(r.Queue.Letters()); reruns != 0 || letters != 1 {
			t.Errorf("got %d reruns and %d dead letters, want 0 and 1", reruns, letters)
		}
		r.WantState("k", store.StateCompleted)
		if !r.First("with a field").Replayed || !r.First("raw").Replayed {
			t.Error("a duplicate was not answered by its record")
		}
	})
}
