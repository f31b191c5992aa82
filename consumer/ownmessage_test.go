package consumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

func TestMessageIsNotSkippedBecauseOfTheRecordThatSentIt(t *testing.T) {
	t.Parallel()
	const body = `{"amount":1}`
	accept := func(context.Context, store.OutboxBatch) error { return nil }
	for name, c := range map[string]struct {
		sent      dedupe.OutboxMessage
		replay    store.ReplayMode
		senderKey string
		isOwn     bool
	}{
		"its own message":        {dedupe.OutboxMessage{To: "payments"}, store.ReplayStored, "k", true},
		"its erased message":     {dedupe.OutboxMessage{To: "payments"}, store.ReplayNever, "k", true},
		"another sender":         {dedupe.OutboxMessage{To: "payments"}, store.ReplayStored, "other", false},
		"a receipt":              {dedupe.OutboxMessage{To: "receipts"}, store.ReplayNever, "k", false},
		"a next stage, same key": {dedupe.OutboxMessage{To: "payments", Operation: "book"}, "", "k", false},
		"its own attributes": {
			dedupe.OutboxMessage{To: "payments", Attributes: map[string]string{"stage": "pay"}}, "", "k", true,
		},
		"another routing attribute": {
			dedupe.OutboxMessage{To: "payments", Attributes: map[string]string{"Stage": "book"}}, "", "k", false,
		},
		"an added routing attribute": {
			dedupe.OutboxMessage{To: "payments", Attributes: map[string]string{"Next": "book"}}, "", "k", false,
		},
	} {
		inBubble(t, func(t *testing.T, h *harness) {
			api, err := dedupe.NewClient(h.Store, dedupe.Config{Sender: outbox.SendFunc(accept)})
			basetest.Must(t, err)
			c.sent.Key, c.sent.Body = "k", []byte(body)
			_, err = dedupe.Do(t.Context(), api, keyOf("k"), []byte(body), dedupe.AtLeastOnce(),
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					results.Replay(op, c.replay)
					return "", outbox.Send(ctx, op, c.sent)
				})
			basetest.Must(t, err)
			m := message("k", body)
			m.Topic = "payments"
			m.Attributes = append(m.Attributes, attr("Operation-Key", c.senderKey), attr("Stage", "pay"))
			h.Queue.Send(m)
			h.RunWorkerFor(time.Minute)
			h.WantNoHandlerRuns()
			if c.isOwn {
				h.WantDeadLetter(m.ID, deadletter.OperationNameShared)
			} else if dead := h.Queue.DeadLetters(); len(dead) > 0 {
				t.Errorf("%s: got the dead letter %q, want a skipped duplicate", name, dead[0].Reason)
			}
		})
	}
}
