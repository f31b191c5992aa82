package root_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// A new redrive group sees what the usual one sees once Kafka has deleted its offsets.
const afterIdleWeek = " --redrive-group forgetful"

// This test follows docs/dead-letters.md#discard.
func TestDiscardedKafkaJobDoesNotRunIfItReappears(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		runs := 0
		e.useJob(consumer.KeyAttribute(queue.DefaultKeyAttribute), func(string) error { runs++; return errReset })
		e.produce(false, "1", queue.DefaultKeyAttribute, "order-1")
		e.work(time.Minute)
		wantTexts(t, e.exec("discard order-1 --yes"+e.force()+e.flags, exitRejected), "first terminate it")
		e.exec("terminate order-1 -o refund -t acme --reason replaced --yes", exitOK)
		e.wantText("discard order-1 --yes "+e.flags, "discarded: 1")

		for range 2 { // The record has expired by the second redrive.
			wantTexts(t, e.exec("redrive --yes "+e.flags+afterIdleWeek, exitRejected), "0 to redrive, 1 to skip")
			e.work(time.Minute)
			e.exec("table create --table expired", exitOK)
			e.flags += " --table expired"
		}
		basetest.WantEqual(t, "runs", runs, 1)
	}, "Kafka")
}

func TestKafkaDeadLetterWithoutAKeyIsDiscardedOnceItsOperationIsTerminated(t *testing.T) {
	onQueueTypes(t, func(t *testing.T, e *discardEnv) {
		e.change = keyFromBody
		e.produce(true, order("order-1"), deadletter.AttributeReason, deadletter.RetentionEnding,
			deadletter.AttributeIdentity, `{"operation":"refund"}`, deadletter.AttributeSource, e.origin)
		byID := " --yes --message-id " + e.listed()[0].MessageID + " " + e.flags
		wantTexts(t, e.exec("discard --force"+byID, exitRejected), "terminate --queued for the key in its body")
		e.exec("terminate order-1 --queued -o refund -t acme --reason replaced --yes", exitOK)
		e.exec("redrive"+byID, exitOK)
		e.work(time.Minute)
		e.wantText("discard order-1 --force --yes "+e.flags, "discarded: 1")
		basetest.WantEqual(t, "runs", e.runs["order-1"], 0)
	}, "Kafka")
}
