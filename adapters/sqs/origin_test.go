package sqs_test

import (
	"errors"
	"testing"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/queue"
)

func TestRedriveSendsADeadLetterOnlyToTheQueueThatItCameFrom(t *testing.T) {
	const envelopeWithSource = `{"Type":"Notification","TopicArn":"orders","MessageId":"1","Message":"{}",` +
		`"MessageAttributes":{"Claimonce-Source":{"Type":"String","Value":"other"}}}`
	for name, c := range map[string]struct {
		body       string
		attributes values
	}{
		"separate attributes":            {body: "{}"},
		"packed attributes":              {body: "{}", attributes: tenAttrs("X", value("String", "x"))},
		"another source in the envelope": {body: envelopeWithSource},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, h *harness) {
				other := h.makeQueue("other", map[string]string{"RedrivePolicy": h.policy(h.dead, 5)})
				s := h.open(adapter.Config{})
				h.put(h.queue, c.body, c.attributes)
				if err := s.DeadLetter(t.Context(), h.take(s, 1)[0], exhausted()); err != nil {
					t.Fatal(err)
				}
				dead, err := adapter.New(h.client, h.dead, adapter.Config{Envelope: adapter.SNS})
				if err != nil {
					t.Fatal(err)
				}
				defer closeSource(t, dead)
				m := h.take(dead, 1)[0]

				err = dead.Redrive(t.Context(), m, other)
				if sent := len(h.server.Messages("other")); !errors.Is(err, queue.ErrMisconfigured) || sent != 0 {
					t.Fatalf("got %v and %d messages in the other queue, want ErrMisconfigured and none", err, sent)
				}
				if err := dead.Redrive(t.Context(), m, h.queue); err != nil {
					t.Fatal(err)
				}
				h.wantLeft(1)
			})
		})
	}
}
