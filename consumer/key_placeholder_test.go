package consumer_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func TestKeyWithUnreplacedSchedulerPlaceholderIsDeadLettered(t *testing.T) {
	inBubble(t, func(t *testing.T, h *harness) {
		const body = `{"shop":"elm","due":"\u003caws.scheduler.scheduled-time\u003e","amount":1}`
		h.Config.Key = consumer.KeyField("/shop", "/due")
		h.Queue.Send(bare("monday", body), bare("tuesday", body))
		h.RunWorkerFor(time.Minute)
		h.WantNoRunsOrStoreCalls()
		h.WantDeadLetter("monday", deadletter.MissingKey)
		h.WantDeadLetter("tuesday", deadletter.MissingKey)
	})
}
