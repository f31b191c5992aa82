package consumer_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
)

// MessageIDAsKey recognises a redelivery, but treats a message that is sent again as a new operation.
func TestKEY14_MessageIDAsKeyOnlyByName(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.MessageIDAsKey = true
		first, again := message("a", `{"amount":1}`), message("b", `{"amount":1}`)
		first.Attributes, again.Attributes = nil, nil
		r.Queue.Send(first)
		r.Queue.Send(again)
		r.Work(time.Second)
		r.WantRuns(first.ID, 1)
		r.WantRuns(again.ID, 1)
		r.WantEmpty()
	})
}

func TestMessageIDAsKeyExcludesAttributes(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.MessageIDAsKey, r.Config.OldKeyAttribute = true, "X-Idempotency-Key"
		_, err := consumer.New("refund", r.Queue, r.Store, consumer.JSON(r.Run), r.Config)
		if err == nil || !strings.Contains(err.Error(), "MessageIDAsKey excludes") {
			t.Errorf("got %v, want an error that names MessageIDAsKey", err)
		}
	})
}
