package rules

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file keeps a record's history, which tells support staff why an operation was late and which attempt paid. The
// entries are added to the writes that [Rules.Apply] has decided on. No rule reads them, so they are not part of the
// state machine, and an older release can safely drop them.

// The values of [store.HistoryEntry].Event. They are stored, so they must never change.
const (
	HistoryFailed          = "attempt_failed"
	HistoryUnavailable     = "provider_unavailable"
	HistoryUnknown         = "outcome_unknown"
	HistoryBlocked         = "request_blocked"
	HistoryCrashed         = "lease_expired"
	HistoryNotRetried      = "retry_refused"
	HistoryExhausted       = "exhausted"
	HistorySucceeded       = "succeeded"
	HistoryFinished        = "finished"
	HistoryFound           = "lookup_found"
	HistoryNotFound        = "lookup_not_found"
	HistoryLookupFailed    = "lookup_failed"
	HistoryHeld            = "held"
	HistorySearchMayLag    = "search_may_lag"
	HistoryDeclineWaits    = "decline_waits"
	HistoryDeclineStands   = "decline_stands"
	HistoryDeclineFound    = "found_after_decline"
	HistorySameKey         = "retry_with_same_key"
	HistoryResolved        = "resolved"
	HistoryRetryAllowed    = "retry_allowed"
	HistoryTerminated      = "terminated"
	HistoryCorrected       = "result_corrected"
	HistoryMessagesDropped = "messages_dropped"
)

const (
	// maxHistoryEntries is small because DynamoDB bills each write of a record by its whole size.
	maxHistoryEntries = 8
	// maxHistoryNameBytes bounds the names of steps and operators, so that a full history takes under 6 KiB.
	maxHistoryNameBytes = 100
)

// NoteHistory adds to d.Next the entries for the write that ev has caused in before. It passes the errors of attempts
// through redact, because the history keeps them for much longer than a record's reason.
func NoteHistory(before *store.Record, ev Event, d Decision, now time.Time, redact func(string) string) {
	h := historyWriter{before: before, next: d.Next, now: now.UTC().Truncate(time.Millisecond)}
	if d.Incident&outcome.IncidentLeaseExpired != 0 {
		h.addForAttempt(HistoryCrashed, before, "")
	}
	if h.endsLookupWithoutResult(ev) {
		h.add(store.HistoryEntry{Event: HistoryLookupFailed, Step: interruptedStepName(before)})
	}
	if host := BlockedHostOf(ev); host != "" { // It has its own entry, because the attempt's error may be redacted.
		h.addForAttempt(HistoryBlocked, d.Next, host)
	}
	switch e := ev.(type) {
	case Claim:
		h.noteRefusal(d.Outcome)
	case RenewLease, StartStep:
		h.noteRetriedSteps()
	case Complete:
		h.noteCompletion()
	case FailPermanently:
		h.noteFailure(HistoryFailed, redact(e.Reason))
	case MarkUnknown:
		h.noteFailure(HistoryUnknown, redact(e.Reason))
	case ReleaseClaim:
		h.noteRelease(e, redact(e.Reason))
	case Hold:
		h.noteHold()
	case Resolve:
		h.noteResolution(e)
	case OperatorOverride:
		h.noteOverride(e)
	case Exhaust, BeginReconcile, MarkMissed, MarkOutboxSent, ExtendRetention:
	}
	newReasons := d.Next.Attention.Reasons &^ before.Attention.Reasons
	if d.Outcome == outcome.Exhausted || newReasons&store.AttentionExhausted != 0 {
		h.add(store.HistoryEntry{Event: HistoryExhausted})
	}
	h.dropErrorsOfSecretResult()
}

// A historyWriter describes the change from before to next in next's history.
type historyWriter struct {
	before, next *store.Record
	now          time.Time
}

// add appends an entry. To stay short, the history keeps only the first and the last of a run of similar entries, as in
// an outage. If it is still full, it drops its second entry, because the first shows how the trouble began.
func (h historyWriter) add(e store.HistoryEntry) {
	e.At = h.now
	e.Step = TruncateReason(e.Step, maxHistoryNameBytes)
	e.Operator = TruncateReason(e.Operator, maxHistoryNameBytes)
	e.Text = TruncateReason(e.Text, MaxReasonBytes)
	isSimilar := func(other store.HistoryEntry) bool {
		return other.Event == e.Event && other.Step == e.Step && other.Operator == ""
	}
	entries := append(h.next.History, e) //nolint:gocritic // It is assigned below.
	drop := 0
	switch n := len(entries); {
	case n > 2 && isSimilar(entries[n-2]) && isSimilar(entries[n-3]):
		drop = n - 2
	case n > maxHistoryEntries && entries[1].Event == HistoryBlocked: // Nothing else shows that work may be missing.
		drop = 2
	case n > maxHistoryEntries:
		drop = 1
	}
	if drop > 0 {
		entries[drop+1].Omitted += entries[drop].Omitted + 1
		entries = slices.Delete(entries, drop, drop+1)
	}
	h.next.History = entries
}

// addForAttempt adds an entry about the last attempt, and about the step that is interrupted in rec.
func (h historyWriter) addForAttempt(event string, rec *store.Record, text string) {
	h.add(store.HistoryEntry{
		Event: event, Step: interruptedStepName(rec), AttemptAt: h.before.Lease.ClaimedAt, Text: text,
	})
}

func interruptedStepName(rec *store.Record) string {
	step, _ := rec.InterruptedStep()
	return step.Name
}

// isRetry reports whether the last attempt was not the first.
func (h historyWriter) isRetry() bool { return h.before.CreatedAt.Before(h.before.Lease.ClaimedAt) }

// endsLookupWithoutResult reports whether ev replaces the lease of a lookup that has stored nothing. A lookup that
// fails makes no write, so this is the first chance to note it.
func (h historyWriter) endsLookupWithoutResult(ev Event) bool {
	token := h.before.Reconcile.Owner
	if token == "" || IsHeld(h.before) || h.next.Reconcile.Owner == token {
		return false
	}
	resolution, _ := ev.(Resolve)
	hold, _ := ev.(Hold)
	return resolution.Token != token && hold.Token != token
}

// noteHold notes the start of a hold, and a change of its cause, but not a renewal.
func (h historyWriter) noteHold() {
	if IsHeld(h.before) && AwaitsSearchLag(h.before) == AwaitsSearchLag(h.next) {
		return
	}
	entry := store.HistoryEntry{Event: HistoryHeld, Step: interruptedStepName(h.before)}
	if AwaitsSearchLag(h.next) {
		entry.Event, entry.Until = HistorySearchMayLag, h.next.Reconcile.Until
	}
	if IsDeclineUnconfirmed(h.next) {
		entry.Event = HistoryDeclineWaits
	}
	h.add(entry)
}

// noteRefusal notes that a claim found it unsafe to start the next attempt, for example after a deploy.
func (h historyWriter) noteRefusal(o outcome.Outcome) {
	code := h.next.ReasonCode
	if o != outcome.Claimed && code != "" && code != h.before.ReasonCode && code != store.ReasonCrashed {
		h.add(store.HistoryEntry{Event: HistoryNotRetried, Text: h.next.Reason})
	}
}

// noteRetriedSteps notes each step that an earlier attempt started and this one has completed. The start time of any
// other step already shows when it paid.
func (h historyWriter) noteRetriedSteps() (noted bool) {
	for _, step := range h.next.Steps {
		if step.State != store.StepCompleted || !h.isRetry() || !step.StartedAt.Before(h.before.Lease.ClaimedAt) {
			continue
		}
		if i := stepIndex(h.before.Steps, step.Name); i < 0 || h.before.Steps[i].State != store.StepCompleted {
			h.addSuccess(HistorySucceeded, step.Name)
			noted = true
		}
	}
	return noted
}

// addSuccess notes the last attempt's success. A provider that deduplicates may only have replayed an earlier one.
func (h historyWriter) addSuccess(event, step string) {
	h.add(store.HistoryEntry{
		Event: event, Step: step, AttemptAt: h.before.Lease.ClaimedAt,
		OrEarlier: h.isRetry() && reliesOnDownstreamKey(h.before),
	})
}

// noteCompletion does not claim a side effect, because the steps may have paid earlier or been declined.
func (h historyWriter) noteCompletion() {
	if !h.noteRetriedSteps() && len(h.next.History) > 0 && h.before.State != store.StateCompleted {
		h.addSuccess(HistoryFinished, "")
	}
}

func (h historyWriter) noteRelease(e ReleaseClaim, text string) {
	switch {
	case e.Cause == CauseNeverStarted, e.Cause == CauseWithdrawn: // No attempt was made.
	case e.Cause == CausePlainError && h.next.HasUnknownOutcome():
		h.noteFailure(HistoryUnknown, text)
	case e.Unavailable:
		h.noteFailure(HistoryUnavailable, text)
	default:
		h.noteFailure(HistoryFailed, text)
	}
}

func (h historyWriter) noteFailure(event, text string) {
	h.noteRetriedSteps()
	if h.next.State == store.StateUnknown { // The rules may not have trusted the error.
		event = HistoryUnknown
	}
	h.addForAttempt(event, h.next, text)
}

func (h historyWriter) noteResolution(e Resolve) {
	entry := store.HistoryEntry{Step: interruptedStepName(h.before), Operator: e.Operator}
	tookEffect := e.StepTookEffect || e.To == store.StateCompleted
	if tookEffect && (entry.Step != "" || h.before.HasUnknownOutcome()) {
		entry.AttemptAt = h.before.Lease.ClaimedAt
		entry.OrEarlier = h.isRetry() && h.before.MayHaveUnrecordedEffect()
	}
	switch byOperator := e.Operator != ""; {
	case byOperator && tookEffect:
		entry.Event = HistoryResolved
	case byOperator && e.To == store.StateTerminated:
		entry.Event = HistoryTerminated
	case byOperator:
		entry.Event = HistoryRetryAllowed
	case contradictsDecline(h.before, e):
		entry.Event = HistoryDeclineFound
	case IsDeclineUnconfirmed(h.before):
		entry.Event = HistoryDeclineStands
	case tookEffect:
		entry.Event = HistoryFound
	case e.KeyExpiresAt.IsZero():
		entry.Event = HistoryNotFound
	case h.next.State == store.StateUnknown:
		entry.Event = HistoryNotRetried
		entry.Text = reasonKeyExpired
	default:
		entry.Event = HistorySameKey
	}
	if e.Operator != "" {
		entry.Text = e.Reason
	}
	h.add(entry)
}

func (h historyWriter) noteOverride(e OperatorOverride) {
	entry := store.HistoryEntry{Operator: e.Operator, Text: e.Reason}
	switch e.Action {
	case ActionAllowRetry:
		entry.Event = HistoryRetryAllowed
	case ActionCorrectResult:
		entry.Event = HistoryCorrected
	case ActionDropMessages:
		entry.Event = HistoryMessagesDropped
	case ActionImport: // The new record shows who imported it and why.
		return
	case ActionErase: // An erasure removes the history. The audit trail shows who asked for it.
		return
	}
	h.add(entry)
}

// dropErrorsOfSecretResult removes the attempts' errors if the handler opted out of storing its result, because they
// may quote it. finalizeStepsOnCompletion does the same for the steps.
func (h historyWriter) dropErrorsOfSecretResult() {
	if h.next.State != store.StateCompleted || h.next.Result == nil || h.next.Result.Replay == store.ReplayStored {
		return
	}
	for i, e := range h.next.History {
		if e.Operator == "" && e.Event != HistoryBlocked {
			h.next.History[i].Text = ""
		}
	}
}
