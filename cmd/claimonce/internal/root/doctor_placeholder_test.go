package root_test

import (
	"testing"

	"github.com/claimonce/claimonce/queue"
)

func TestDoctorFindsAnUnreplacedSchedulerPlaceholder(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.open()
		w.send(queue.DefaultKeyAttribute, "payout-<aws.scheduler.scheduled-time>")
		wantTexts(t, h.exec("doctor --sample -t acme "+onSQS, exitFailed), "did not replace the placeholder")
	})
}
