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

// RetryableInDoubt is [decision.RetryableInDoubt].
func RetryableInDoubt(rec store.Record) bool { return decision.RetryableInDoubt(rec) }

// HidesADoubt is [decision.HidesADoubt].
func HidesADoubt(rec store.Record) bool { return decision.HidesADoubt(rec) }
