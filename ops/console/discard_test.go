package console_test

import (
	"testing"

	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

func TestDeadLetterOfAnEndedOperationShowsTheDiscardCommand(t *testing.T) {
	t.Parallel()
	for want, m := range map[string]queue.Message{
		"-o refund --queue refunds --message-id 7c1f-42<":                           {ID: "7c1f-42"},
		"-o refund --topic refunds --dead-letters dead --message-id dead/0/7<":      {ID: "dead/0/7", Topic: "dead"},
		"-o refund --topic refunds --dead-letters dead.eu --message-id MESSAGE_ID<": {ID: "$(id)", Topic: "dead.eu"},
	} {
		t.Run(m.ID, func(t *testing.T) {
			withConsole(t, func(_ *testing.T, w *testEnv) {
				w.Queue.AddDeadLetters("order-17")
				list := receiveDeadLetters(w).WantAbsent("how to discard")
				list.Click("order-17").WantAbsent("claimonce discard") // Its outcome is unknown.
				w.EditRecord("order-17", endedAs(store.StateTerminated))
				list.Reload().WantHTML("how to discard").Click("order-17").WantHTML("claimonce discard " + want)
			}, onReceive(func(received *queue.Message) { received.ID, received.Topic = m.ID, m.Topic }))
		})
	}
}

func TestDiscardAdviceWarnsOfADeadLetterThatReusesAKey(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.RunRefund("order-16", nil)
		w.Queue.AddDeadLetters("order-16")
		receiveDeadLetters(w).WantAbsent("how to discard").Click("order-16").
			WantHTML("only copy of a request", "a different body", "claimonce discard").WantAbsent("--force")
	}, onReceive(func(m *queue.Message) { m.DeadLetterReason = deadletter.KeyReuse }))
}
