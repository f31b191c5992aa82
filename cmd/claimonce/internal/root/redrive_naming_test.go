package root_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// loseRecords dead-letters a refund for each key, and returns the flags that select a table without their records.
func (e *discardEnv) loseRecords(keys ...string) (flags string) {
	e.down = true
	for _, key := range keys {
		e.produce(false, "1", queue.DefaultKeyAttribute, key)
	}
	e.work(time.Hour)
	e.exec("table create --table restored", exitOK)
	return e.flags + " --table restored"
}

func TestDeadLetterWhoseRecordWasLostIsRedrivenOnlyByName(t *testing.T) {
	onEachQueueType(t, func(t *testing.T, e *discardEnv) {
		flags := e.loseRecords("order-1", "order-2")
		for _, selection := range []string{"", " --invalid", " --only attempts_exhausted"} {
			wantTexts(t, e.exec("redrive --yes "+flags+selection, exitRejected),
				"0 to redrive, 2 to skip", "its record is gone", "name its key", "docs/restore.md")
		}
		e.wantListed(2)
		e.wantText("redrive order-1 --yes "+flags, "1 marked with !", "1 to redrive, 0 to skip")
		e.wantText("redrive --yes --message-id "+e.listed()[0].MessageID+" "+flags, "1 to redrive, 0 to skip")
		e.wantListed(0)
	})
}

func TestDeadLetterOfUnknownOriginIsRedrivenOnlyByName(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.seed("order-1", false, nil) // The worker would delete another service's order-1 as a duplicate.
		e.produce(true, "1", queue.DefaultKeyAttribute, "order-1", queue.DefaultTenantAttribute, "acme")
		e.produce(true, "2")
		redrive := "redrive --yes --default-operation refund " + e.flags
		for _, selection := range []string{"", " --invalid"} {
			wantTexts(t, e.exec(redrive+selection, exitRejected), "0 to redrive, 2 to skip", "another service's")
		}
		wantTexts(t, e.exec(redrive+" --message-id=", exitUsage), "is empty")
		e.wantText(redrive+" order-1", "1 to redrive, 0 to skip")
		byID := "--message-id " + e.listed()[0].MessageID
		wantTexts(t, e.exec(redrive, exitRejected), byID)
		e.wantText(redrive+" "+byID, "1 to redrive, 0 to skip")
		e.wantListed(0)
	}, "standard", "FIFO")
}

func TestConsoleRedrivesADeadLetterWhoseRecordWasLostOnlyFromItsOwnPage(t *testing.T) {
	onQueueTypes(t, func(_ *testing.T, e *discardEnv) {
		e.console(e.loseRecords("order-1")+" --decide", func(b consoletest.BrowserPage) {
			list := b.Get("deadletters").Submit("Poll for messages").WantHTML("Open it to redrive it")
			list.WantAbsent(`name="item"`)
			list.Click("order-1").Submit("Preview the redrive").Submit("Redrive", "reason=unpaid").WantText("Done")
		})
		e.wantListed(0)
	}, "standard", "Kafka")
}

func TestDeadLetterThatIsTooOldGetsOneInstructionThatWorks(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		identity := dlqmeta.IdentityOf(keyOf("order-1"), "worker")
		identity.RunDeadline = time.Now().Add(-day)
		e.produce(true, "1", deadletter.AttributeReason, deadletter.Exhausted,
			deadletter.AttributeIdentity, identity.String(), deadletter.AttributeSource, e.origin)
		out := e.exec("dead-letters "+e.flags, exitOK)
		wantTexts(t, out, "a redrive will not run it", "#resend-a-message-that-is-too-old")
		if strings.Contains(out, "name its key") || strings.Contains(out, "--invalid") {
			t.Errorf("got advice to redrive it:\n%s", out)
		}

		e.produce(false, "1", queue.DefaultKeyAttribute, "order-1")
		e.work(time.Minute)
		e.wantState(keyOf("order-1"), store.StateCompleted)
		e.exec("discard order-1 --yes"+e.force()+e.flags, exitOK)
		e.wantListed(0)
	}, "standard", "Kafka")
}
