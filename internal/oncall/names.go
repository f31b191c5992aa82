package oncall

import (
	"strings"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file names the states for the console and the command line. docs/glossary.md lists the same names.

// StateName is the stored name of a state, as words.
func StateName(s store.State) string { return strings.ReplaceAll(s.String(), "_", " ") }

// Status is the name of a record's state, followed by the cause if that says more: "retryable, attempts exhausted".
func (d Desk) Status(rec store.Record) string {
	if rules.GivenUp(&rec) {
		return StateName(rec.State) + ", given up"
	}
	return StateName(rec.State) + [...]string{
		CauseUnknown:   "",
		CauseAbandoned: ", worker gone",
		CauseHalfDone:  ", half done: redrive it",
		CauseExhausted: ", attempts exhausted",
		CauseRefused:   ", refused for hours",
		CauseUnsent:    ", messages not sent",
		CauseRetryable: ", waiting for its message",
		CauseAsking:    ", reconciler asking",
		CauseRetrying:  ", running again",
		CauseNone:      "",
	}[causeOf(rec, d.ledger().Rules(), d.ledger().Now())]
}
