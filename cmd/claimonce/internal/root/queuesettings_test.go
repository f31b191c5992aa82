package root_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
)

// These tests give the dead-letter queue the same unusual setting as its source queue, as many Terraform modules do.

func withQueueSetting(t *testing.T, name, value string, test func(t *testing.T, h *harness)) {
	t.Helper()
	withCLI(t, func(t *testing.T, h *harness) {
		w := newSQSEnv(h)
		w.queue[name], w.dead[name] = value, value
		(&refundApp{harness: h, queue: w.open()}).addDeadLetter("order-1")
		test(t, h)
	})
}

// A worker can use such a queue by setting sqs.Config.VisibilityTimeout.
func TestToolsWorkIfTheVisibilityTimeoutIsZero(t *testing.T) {
	withQueueSetting(t, "VisibilityTimeout", "0", func(t *testing.T, h *harness) {
		wantTexts(t, h.exec("doctor "+onSQS, exitOK), "visibility timeout is only 0s", "about 1 dead letters")
		h.console("--decide "+onSQS, func(b consoletest.BrowserPage) {
			b.Get("deadletters").Submit("Poll for messages").WantHTML("order-1")
		})
		h.wantText("redrive --yes "+onSQS, "redriven to refunds: 1")
	})
}

func TestDoctorCountsDeadLettersThatAConsoleHolds(t *testing.T) {
	withQueueSetting(t, "VisibilityTimeout", "60", func(t *testing.T, h *harness) {
		h.console("--decide "+onSQS, func(b consoletest.BrowserPage) {
			b.Get("deadletters").Submit("Poll for messages").WantHTML("order-1")
			wantTexts(t, h.exec("doctor "+onSQS, exitOK), "about 1 dead letters")
		})
	})
}

func TestToolsReportDelayedMessages(t *testing.T) {
	withQueueSetting(t, "DelaySeconds", "900", func(t *testing.T, h *harness) {
		wantTexts(t, h.exec("doctor "+onSQS, exitOK), "about 1 dead letters")
		wantTexts(t, h.exec("dead-letters "+onSQS, exitRejected), "read 0 of about 1", "DelaySeconds")
		h.console("--decide "+onSQS, func(b consoletest.BrowserPage) {
			b.Get("deadletters").Submit("Poll for messages").WantText("read 0 of about 1", "DelaySeconds")
		})
		time.Sleep(15 * time.Minute)
		h.wantText("redrive --yes "+onSQS, "redriven to refunds: 1")
		h.wantText("doctor --sample "+onSQS, "delayed or in flight")
	})
}
