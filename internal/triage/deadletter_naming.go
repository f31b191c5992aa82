package triage

import (
	"strings"

	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// A redrive of a whole queue relies on each message being this worker's, and on its record preventing a second payment.
// If a dead letter casts doubt on either, only a person can check it, so it is redriven only if the operator names it.

// explainNeedForNaming returns the doubt about a dead letter and what the operator must check, or "".
func (l DeadLetter) explainNeedForNaming() string {
	var doubts []string
	if l.hasLostRecord() {
		doubts = append(doubts, "it once had a record, so first ask the provider whether it took effect, "+
			"and follow docs/restore.md if the store has lost records")
	}
	// Even a completed record does not make this harmless, because the worker would delete the message as a duplicate.
	if receipt, ok := l.Message.Receipt.(interface{ HasOrigin() bool }); ok && !receipt.HasOrigin() {
		doubts = append(doubts, "it does not show which queue it came from and may be another service's, "+
			"so first read its body in the console")
	}
	return strings.Join(doubts, "; ")
}

// hasLostRecord reports whether the record is absent although the dead letter shows that there was one.
func (l DeadLetter) hasLostRecord() bool {
	if l.Record.State != store.StateAbsent || len(l.locator.candidateKeys) == 0 {
		return false
	}
	meta, _ := deadletter.Read(l.Message)
	sawRecord := l.locator.OwnerHash != "" || strings.Contains(meta.History, `"state":`)
	return sawRecord || reasonImpliesRecord(l.Message.DeadLetterReason) && !l.NoEffect
}
