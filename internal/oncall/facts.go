package oncall

import (
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file passes facts on to the console, which must not reach the functions that write without an audit entry.

// MaxProviderID is the longest id of a step, in bytes.
const MaxProviderID = rules.MaxStepID

// Refused is [decision.Refused].
func Refused(rec store.Record) bool { return decision.Refused(rec) }

// DoubtIsUnanswered is [decision.DoubtIsUnanswered].
func DoubtIsUnanswered(rec store.Record) bool { return decision.DoubtIsUnanswered(rec) }

// InDoubt is [decision.InDoubt].
func InDoubt(rec store.Record) bool { return decision.InDoubt(rec) }

// Revision is [decision.Revision].
func Revision(rec store.Record) string { return decision.Revision(rec) }
