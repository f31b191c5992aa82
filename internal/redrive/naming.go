package redrive

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// A redrive of a whole queue relies on each message being this worker's, and on its record preventing a second payment.
// If a dead letter casts doubt on either, only a person can check it, so it is redriven only if the operator names it.

// explainNeedForNaming returns the doubt about a dead letter and what the operator must check, or "".
func (l DeadLetter) explainNeedForNaming() string {
	var doubts []string
	if l.mayHaveLostRecord() {
		had := "it may once have had a record"
		if l.workerSawRecord() {
			had = "it once had a record"
		}
		doubts = append(doubts, had+", so first ask the provider whether it took effect, "+
			"and follow docs/restore.md if the store has lost records")
	}
	// Even a completed record does not make this harmless, because the worker would delete the message as a duplicate.
	if receipt, ok := l.Message.Receipt.(interface{ HasOrigin() bool }); ok && !receipt.HasOrigin() {
		doubts = append(doubts, "it does not show which queue it came from and may be another service's, "+
			"so first read its body in the console")
	}
	return strings.Join(doubts, "; ")
}

// mayHaveLostRecord reports whether the record is absent although the dead letter suggests that there was one.
func (l DeadLetter) mayHaveLostRecord() bool {
	if l.Record.State != store.StateAbsent || len(l.locator.candidateKeys) == 0 {
		return false
	}
	return l.workerSawRecord() ||
		reasonImpliesRecord(l.Message.DeadLetterReason) && !l.NoEffect && !l.wasProbablyNeverClaimed()
}

func (l DeadLetter) workerSawRecord() bool {
	meta, _ := deadletter.Read(l.Message)
	return l.locator.OwnerHash != "" || strings.Contains(meta.History, `"state":`)
}

// ranOutOfDeliveriesUnclaimed reports whether the message reached its queue's maxReceiveCount or retention limit
// without ever being claimed, for example because of a shutdown or a blocked FIFO group. This is known when the worker
// saw no record and it is too early for one to have expired.
func (l DeadLetter) ranOutOfDeliveriesUnclaimed(locator recordLocator, now time.Time) bool {
	return l.ranOutWithoutRecord() && now.Before(locator.RunDeadline)
}

// wasProbablyNeverClaimed is the counterpart of ranOutOfDeliveriesUnclaimed for a worker with AcceptOlderThanWindow,
// which sets no RunDeadline. Its window is unknown, so the redrive keeps its warning.
func (l DeadLetter) wasProbablyNeverClaimed() bool {
	return l.ranOutWithoutRecord() && l.locator.RunDeadline.IsZero() && l.isRecent && !l.workerSawRecord()
}

func (l DeadLetter) ranOutWithoutRecord() bool {
	reason := l.Message.DeadLetterReason
	return (reason == deadletter.Exhausted || reason == deadletter.RetentionEnding) &&
		l.Record.State == store.StateAbsent && len(l.locator.candidateKeys) > 0 && l.locator.OwnerHash == ""
}
