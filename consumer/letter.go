package consumer

import (
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
)

// A deadLetter says why a message goes to the dead-letter queue.
type deadLetter struct {
	deadletter.History

	Reason, Detail, KeyHash string
	Attempts                int
}

func letterOf(rec dedupe.Record) deadLetter {
	return deadLetter{History: deadletter.HistoryOf(rec), Attempts: rec.Attempt}
}

// ready completes a letter before it is sent.
func (l deadLetter) ready() deadLetter {
	if l.Redrive == "" {
		l.Redrive = deadletter.Advice(l.Reason)
	}
	return l
}
