package redrive

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// This file predicts the effect of redriving a dead letter, so that an operator knows in advance whether the redrive
// would be pointless or could pay twice. The prediction is based on the stored record of the message's operation.
//
// When a worker dead-letters a message, it attaches a reason and an identity that points to the record. If SQS moved
// the message instead, the key must be guessed from the message attributes. A missing record does not prove that
// nothing ran, because records expire after the deduplication window (29 days by default). The identity's RunDeadline
// is the time after which the record may have expired.

// An Outcome is what would happen to a dead letter if it were moved back to its queue.
type Outcome uint8

// The possible outcomes of a redrive.
const (
	Blocked   Outcome = iota // A redrive would not help; see Explanation for what to do first.
	Runs                     // The operation would run again.
	Duplicate                // The operation is already completed or in progress.
	// Invalid means that the worker would reject the message again, which is harmless. An operator can redrive
	// it with --invalid after fixing the worker, for example to read the key from a different attribute. Two other
	// kinds of dead letter also require that flag: see [DeadLetter.StaysForLookup] and [DeadLetter.IsForeign].
	Invalid
)

// An invalidCause says why the outcome of a redrive is [Invalid].
type invalidCause uint8

const (
	causeOther        invalidCause = iota // None of the causes below applies, as with a reused key.
	causeAwaitsLookup                     // The record is waiting for a lookup by its reconcile group.
	causeWorkerFault                      // The message can run once the worker has been fixed.
	causeTooOld                           // The message is older than the window.
)

// A DeadLetter is a dead-lettered message together with a prediction of what redriving it would do.
type DeadLetter struct {
	Message     *queue.Message
	Outcome     Outcome
	Explanation string       // the reason for Outcome and what the operator should do
	Record      store.Record // the current record; if none exists, only the known parts of its key are set

	// Destination is the queue or topic to which a redrive would send the message, or "" if there is none. It is set
	// only by [Client.ReceiveDeadLetters].
	Destination string
	// Precondition, if not empty, describes what must be true of Destination for a redrive to be safe. Show it wherever
	// an operator confirms the redrive. It is set only by [Client.ReceiveDeadLetters].
	Precondition string
	// SharedBy lists the consumer groups of Destination if it may have several. The dead letter is then
	// redriven only if they are all in [Options].SafeGroups. It is set only by [Client.ReceiveDeadLetters].
	SharedBy []string

	// NoEffect means that a worker dead-lettered the message before the handler ever ran. It suppresses the warning to
	// the operator but does not waive approval by a second operator, because someone may have resent the request with a
	// new key.
	NoEffect bool

	// CanPayAgain means that the record does not rule out a second side effect if the message is redriven. It is false
	// only if the operation is completed, has no unknown outcome, uses a recovery strategy that prevents a repeat, or
	// has not run since an operator or a reconciler allowed a retry. It is always true if a success reported by the
	// handler was rejected (see Record.SuccessRejected), or if the tenant was guessed.
	CanPayAgain bool
	// MustBeNamed means that the record was lost, or that the dead letter does not show which queue it came from. It is
	// then redriven only with [Options].Named.
	MustBeNamed bool
	// RecordUnreadable means that the record is corrupt or uses a newer schema. The message is not redriven, and Record
	// holds only the key.
	RecordUnreadable bool
	// OwnerVerified means that the dead letter was written by a worker that had seen Record's latest claim. If it is
	// false, the dead letter could have come from anyone.
	OwnerVerified bool
	// TenantGuessed means that Record was found by assuming the scope's tenant, so it may not be the message's record.
	// The dead letter cannot be discarded, and a worker checks the guess after a redrive.
	TenantGuessed bool

	// AuditReason, if the caller sets it, replaces the actor's reason in the audit entries of this redrive.
	AuditReason string

	invalidCause invalidCause  // meaningful only if Outcome is Invalid
	locator      recordLocator // how Record was found
	previewedAt  time.Time
	isRecent     bool // The message was created within the tool's window, which may differ from the worker's.
}

// NeedsWarning reports whether the operator must be warned that a redrive could repeat a side effect.
func (l DeadLetter) NeedsWarning() bool { return l.CanPayAgain && !l.NoEffect }

// StaysForLookup reports whether Outcome is Invalid because the record is waiting for a lookup, rather than
// because the worker rejected the message. If so, [ConsequenceLookup] describes the effect of a redrive.
func (l DeadLetter) StaysForLookup() bool {
	return l.Outcome == Invalid && l.invalidCause == causeAwaitsLookup
}

// StaysAsRejected reports whether Outcome is Invalid because an unchanged worker would reject the message again.
func (l DeadLetter) StaysAsRejected() bool {
	return l.Outcome == Invalid && !l.StaysForLookup() && !l.IsForeign()
}

// StaysAsTooOld reports whether Outcome is Invalid because the message is older than the window.
func (l DeadLetter) StaysAsTooOld() bool {
	return l.Outcome == Invalid && l.invalidCause == causeTooOld
}

// StaysForWorkerFix reports whether Outcome is Invalid because of a problem that can be fixed in the worker. If
// so, Explanation describes the fix or links to it.
func (l DeadLetter) StaysForWorkerFix() bool {
	return l.Outcome == Invalid && l.invalidCause == causeWorkerFault
}

// LacksOperationName reports whether the dead letter's operation name is unknown, in which case no record was loaded.
func (l DeadLetter) LacksOperationName() bool { return l.Record.Key.Operation == "" }

// WasMovedBySQS reports whether SQS itself dead-lettered the message because it reached the queue's maxReceiveCount.
// Such a message has no dead-letter reason.
func (l DeadLetter) WasMovedBySQS() bool {
	receipt, ok := l.Message.Receipt.(interface{ WasMovedBySQS() bool })
	return ok && receipt.WasMovedBySQS()
}

// IsForeign reports whether the dead letter was written by another program, such as the consumer that the worker
// replaced. A missing reason proves this only on Kafka, because other brokers can dead-letter messages themselves.
func (l DeadLetter) IsForeign() bool {
	return l.Message.Topic != "" && l.Message.DeadLetterReason == ""
}

// IsForeignRetry reports whether a worker dead-lettered the message because another program had written it to the retry
// topic. That program may have run it without leaving a record.
func (l DeadLetter) IsForeignRetry() bool {
	meta, _ := deadletter.Read(l.Message)
	return dlqmeta.IsForeignRetry(meta.Detail)
}

// LastError returns the error of the last attempt under the dead letter's key if that operation is exhausted, and
// otherwise "". In any other state, the record's reason may be an operator's note.
func (l DeadLetter) LastError() string {
	if l.Record.State != store.StateRetryable || l.Record.Retry.ExhaustedMessageID == "" {
		return ""
	}
	return l.Record.Reason
}

// OwnLastError is like LastError, but returns "" if the record may hold the error of another request. That is the case
// if the dead letter is invalid, reuses a key or is older than the record. It is also the case if nothing shows that a
// worker compared the two: SQS moved the message, or every run hit an outage and so did not count as an attempt.
func (l DeadLetter) OwnLastError() string {
	if l.Outcome == Invalid || !l.wasComparedWithRecord() || l.predatesRecord() {
		return ""
	}
	return l.LastError()
}

// possibleLastError is like LastError, but also covers a message that SQS moved, whose operation is usually not
// exhausted. It may return another request's error or an operator's note, so never use it to select a dead letter.
func (l DeadLetter) possibleLastError() string {
	if l.WasMovedBySQS() {
		return l.Record.Reason
	}
	return l.LastError()
}

// notificationFailed reports whether the handler gave up and its callback, which usually tells the customer, failed.
func (l DeadLetter) notificationFailed() bool {
	meta, _ := deadletter.Read(l.Message)
	return strings.HasPrefix(meta.Detail, dlqmeta.NotificationFailed)
}

const notificationWarning = "; the GiveUp " + dlqmeta.NotificationFailed

// MovedBySQSAdvice is the advice shown for messages that SQS itself moved to the dead-letter queue.
const MovedBySQSAdvice = "a worker may have died on its last delivery, so never resend it under another key"

// PreviewRedrive predicts what the worker would do with a dead letter. It usually costs one read and never writes. It
// ignores the body, which only the worker can decode and compare. It reads only records within filter.Scope, and uses
// filter.Routing to determine the operation if the dead letter has no identity.
func (c *Client) PreviewRedrive(
	ctx context.Context, filter Filter, m *queue.Message,
) (l DeadLetter, err error) {
	locator, now := newRecordLocator(filter, m), c.engine().LaterNow()
	l = DeadLetter{Message: m, locator: locator, previewedAt: now}
	l.isRecent = now.Sub(locator.CreatedAt) < c.engine().Rules().MaxOperationAge()
	l.Record, err = locator.load(ctx, c.Triage.Dedupe)
	l.OwnerVerified = locator.MatchesLastRun(l.Record)
	// Without a key, the record was found by a message ID, which tenants cannot share.
	l.TenantGuessed = l.Record.Key.Tenant != locator.partialKey.Tenant && locator.partialKey.ID != ""
	switch { // One unreadable record must not hide the other dead letters.
	case errors.Is(err, store.ErrNewerSchema):
		l.RecordUnreadable = true
		l.Explanation = "a newer version of claimonce wrote the record: check again using that version"
	case errors.Is(err, store.ErrCorrupt):
		l.RecordUnreadable = true
		l.Explanation = "the record is corrupt: repair it, then check again (" + err.Error() + ")"
	case err != nil:
		return l, err
	// The tools don't know the worker's envelope and key settings, so only the worker can tell whether the key is
	// missing.
	case m.DecodeErr != nil && !errors.Is(m.DecodeErr, dedupe.ErrMissingKey):
		l.Explanation = "no worker can read the message: " + m.DecodeErr.Error()
	default:
		l.CanPayAgain = triage.RedriveCanPayAgain(l.Record, now)
		l.Outcome, l.Explanation = c.predictRedriveOutcome(&l, locator, now)
		l.NoEffect = l.hadNoEffect(locator, now)
		// A record that may be another tenant's cannot show that this message is safe to run. A worker checks the
		// guess, but a user's own loop does not.
		l.CanPayAgain = l.CanPayAgain || l.TenantGuessed
	}
	if l.IsForeign() && l.ShouldRedrive(Options{}) {
		l.Outcome = Invalid
		l.Explanation = "another program wrote this dead letter, " +
			"and every group of the topic would read it again: redrive it" +
			c.withInvalidFlag() + " only if it is the original message, not an error report, and has not taken effect"
	}
	l.MustBeNamed = l.Outcome != Blocked && l.explainNeedForNaming() != ""
	if l.Record.Partial() {
		l.Explanation += "; it is partially completed, and its completed steps don't run again"
	}
	l.Explanation += l.TrailingWarnings()
	return l, nil
}

// withInvalidFlag returns the words that follow "redrive" in the explanation of a [Invalid] outcome.
func (c *Client) withInvalidFlag() string {
	if c.OmitFlags {
		return ""
	}
	return dlqmeta.WithInvalidFlag
}

// isKafkaTombstone reports whether the dead letter has a Kafka key and a null value. An unreadable dead letter does not
// count, because its value may have been dropped for being too large.
func (l DeadLetter) isKafkaTombstone() bool {
	return l.Message.RecordKey != nil && l.Message.Body == nil && l.Message.DecodeErr == nil
}

// TrailingWarnings returns the warnings at the end of Explanation, or "". A tool that replaces the explanation must
// append them again.
func (l DeadLetter) TrailingWarnings() (text string) {
	if l.MustBeNamed {
		text += "; " + l.explainNeedForNaming()
	}
	if l.TenantGuessed {
		text += "; the tenant is a guess, so the worker dead-letters the message again if it is another tenant's"
	}
	if l.Record.SuccessRejected {
		text += triage.RejectedSuccessRedriveWarning
	}
	if l.IsForeignRetry() {
		text += "; " + dlqmeta.ForeignRetryAdvice
	}
	if l.notificationFailed() {
		text += notificationWarning
	}
	if l.isKafkaTombstone() {
		text += "; a late tombstone can delete data that was saved after it, so check that first"
	}
	return text
}

// predictRedriveOutcome returns the expected outcome of a redrive and its explanation. It relies on the dead letter
// only for the reason the worker rejected it. Everything else comes from the record, which may have changed since. It
// also sets l.invalidCause.
func (c *Client) predictRedriveOutcome(
	l *DeadLetter, locator recordLocator, now time.Time,
) (Outcome, string) {
	// If SQS moved the message, its attributes may still carry the reason from an earlier trip to the dead-letter
	// queue. Although stale, that reason can still block the redrive, because a replacement message may have been sent
	// since.
	meta, _ := deadletter.Read(l.Message)
	switch reason, rec := l.Message.DeadLetterReason, l.Record; {
	case rec.Role == store.RoleProduce && rec.State == store.StateCompleted && !l.CanPayAgain:
		// A producer's transactional outbox (SendTx) wrote this record under the worker's operation name, so
		// "completed" means only that the message was stored, not that it was processed.
		return Invalid, "SendTx uses this worker's operation name; keep this message and follow " +
			dlqmeta.SharedNameDocLink
	case rec.Role != store.RolePerform && rec.State == store.StateCompleted && !l.CanPayAgain:
		// Workers write RolePerform, so this record came from an HTTP route that shares the worker's operation name. It
		// will block the message again unless the worker's operation has been renamed.
		return Invalid, dlqmeta.RedriveAdvice(deadletter.OperationNameShared)
	case rec.Outbox.Count > 0 && meta.Reason == deadletter.OperationNameShared && !l.CanPayAgain:
		// The record is that of the call to dedupe.Do that sent the message, so it does not show that the work is done.
		return Invalid, "the operation under its key sent it; " +
			dlqmeta.RedriveAdvice(deadletter.OperationNameShared)
	case rec.Role != store.RolePerform, rec.Outbox.Count > 0 && meta.Reason == deadletter.OperationNameShared,
		rec.State == store.StateAbsent && meta.Reason == deadletter.OperationNameShared:
		// This is the same name collision, but without a completed record that is certain to block the message. After a
		// collision with a route, operators are advised to resend the message with a new key. If someone did, a redrive
		// could run the operation a second time once the record has expired.
		return Blocked, dlqmeta.RedriveAdvice(deadletter.OperationNameShared)
	case rec.State == store.StateAbsent && isTerminalReason(meta.Reason):
		// An operation that ended must not restart just because its record expired.
		return Blocked, "the operation already ended, and its record is gone or it was renamed; " +
			"have the producer send it again only if it is still needed and no part of it took effect"
	case rec.State == store.StateAbsent && reason == deadletter.OlderThanWindow,
		rules.IsRequestTooOld(&rec, locator.RunDeadline, now):
		// The message is so old that the record of an earlier run may have expired, so the worker refuses to run it.
		l.invalidCause = causeTooOld
		return Invalid, "it is older than the window: " + dlqmeta.RedriveAdvice(deadletter.OlderThanWindow)
	case reason == deadletter.OtherSubscriber, reason == deadletter.OtherQueue:
		// The record under the dead letter's key, if any, says nothing about whether this message's work was done.
		l.invalidCause = causeWorkerFault
		return Invalid, dlqmeta.RedriveAdvice(reason)
	case l.IsForeignRetry(): // TrailingWarnings adds the advice.
		return Invalid, "the worker refused to run it"
	case l.isKafkaTombstone() && (reason == deadletter.MissingKey || reason == deadletter.MalformedBody):
		// The worker rejected the tombstone. Hint holds the Kafka source's advice on how to accept tombstones.
		l.invalidCause = causeWorkerFault
		return Invalid, l.Message.Hint + "; then redrive" + c.withInvalidFlag()
	case isInvalidMessageReason(reason), reason == deadletter.KeyReuse:
		// The worker would reject the message again, but a reused key only while a record holds the fingerprint of the
		// original request. Without one, it could run a request that has since been sent under a new key.
		if reason != deadletter.KeyReuse {
			l.invalidCause = causeWorkerFault
		}
		return Invalid, dlqmeta.RedriveAdviceFor(reason, c.withInvalidFlag())
	case reason == deadletter.OutboxLost && rec.HasUnsentMessages():
		// The operation is completed, but its unsent outbox messages are gone, so a redelivery cannot send them.
		return Blocked, dlqmeta.RedriveAdvice(reason)
	case triage.AwaitsGroupLookup(rec, now):
		// The record is waiting for a lookup by the queue or service that claimed it (its ReconcileGroup), and no
		// reconciler holds its lease. Any worker that receives the message may run that lookup. If the queue was
		// renamed, that is the only way the lookup will run.
		l.invalidCause = causeAwaitsLookup
		return Invalid, c.explainAwaitedLookup(rec)
	case rules.WasJobHandlerRejected(&rec) || rules.WasPlainHandlerRejected(&rec):
		// A deploy replaced the handler of a half-finished operation, and the new handler might not skip the steps that
		// the old one already ran.
		l.invalidCause = causeWorkerFault
		return Invalid, "the worker's handler could repeat a step: check " + triage.RollbackDocLink + ", " +
			"redeploy the handler and recovery strategy that started the steps, then redrive" + c.withInvalidFlag()
	case l.LacksOperationName():
		return Runs, "no worker wrote this dead letter, and it may belong to any operation on the queue; " +
			"the worker will use the record if one exists, or else run the operation"
	case rec.State == store.StateAbsent && (locator.keysGuessed || l.WasMovedBySQS()):
		return Runs, "no worker wrote this dead letter, and its record was not found; " +
			"the worker will use the record if one exists, or else run the operation"
	case rec.State == store.StateAbsent && rec.Key.ID == "": // KeyFunc kept returning retryable errors.
		return Runs, "the worker could not read its key; " +
			"the worker will use the record if one exists, or else run the operation"
	case l.ranOutOfDeliveriesUnclaimed(locator, now):
		return Runs, "the operation will run: it has no record because " +
			"its message ran out of deliveries before a worker could start it"
	case l.wasProbablyNeverClaimed():
		return Runs, "it runs: its worker saw no record and none was found, " +
			"but that worker accepts messages whose record has expired"
	}
	return redriveOutcomeOf(l.Message.DeadLetterReason, l.Record, l.CanPayAgain, now)
}

func (c *Client) explainAwaitedLookup(rec store.Record) string {
	return "nobody knows whether " + triage.DescribeEffectInDoubt(rec) + " took effect, and it is waiting for " +
		triage.DescribeLookupFunc(rec) + ": redrive it after that lookup, or see claimonce inspect if none runs; " +
		"if that queue is gone, redrive it" + c.withInvalidFlag() +
		", but only to a worker whose lookup function queries the same provider"
}

func (l DeadLetter) hadNoEffect(locator recordLocator, now time.Time) bool {
	// Until the deduplication window has passed, a missing record proves that the operation never ran.
	byWorker := !locator.keysGuessed || lacksRoute(l.Message)
	rejected := l.Record.State == store.StateAbsent && isInvalidMessageReason(l.Message.DeadLetterReason) && byWorker &&
		!locator.isPastRunDeadline(now) && !l.IsForeignRetry()
	return rejected || l.ranOutOfDeliveriesUnclaimed(locator, now)
}

// lacksRoute reports whether a worker dead-lettered m because it could not route the message to an operation.
func lacksRoute(m *queue.Message) bool {
	return m.DeadLetterReason == deadletter.UnknownOperation && m.Identity != ""
}

// isInvalidMessageReason reports whether reason means that the message was rejected before it was claimed and will keep
// being rejected until the worker is changed.
func isInvalidMessageReason(reason string) bool {
	return slices.Contains([]string{
		deadletter.MissingKey, deadletter.MalformedKey, deadletter.MissingTenant, deadletter.MalformedCreatedAt,
		deadletter.MalformedBody, deadletter.UnknownOperation, deadletter.UnexpectedTenant,
	}, reason)
}

// redriveOutcomeOf predicts the outcome of a redrive from the record's state. The record takes precedence over the
// dead-letter reason because it may have been resolved after the message was dead-lettered.
func redriveOutcomeOf(reason string, rec store.Record, risky bool, now time.Time) (Outcome, string) {
	switch {
	case rec.State == store.StateUnknown:
		return Blocked, "nobody knows whether " + triage.DescribeEffectInDoubt(rec) + " took effect: " +
			dlqmeta.RedriveAdvice(deadletter.OutcomeUnknown)
	case rec.State == store.StateTerminated: // Termination applies whether or not the operation took effect.
		return Blocked, "it is terminated (" + dlqmeta.TerminationReason(&rec) + "): " +
			dlqmeta.RedriveAdvice(deadletter.Terminated)
	case rules.IsGivenUp(&rec):
		return Blocked, "the handler gave up: " + dlqmeta.RedriveAdvice(deadletter.GivenUp)
	case rec.State == store.StateFailed:
		return Blocked, "it failed permanently (" + rec.Reason + "): " + dlqmeta.RedriveAdvice(deadletter.Failed)
	case rec.State == store.StateCompleted && rec.HasUnsentMessages():
		return Duplicate, "it is completed; its outbox messages will be sent"
	case rec.State == store.StateCompleted && risky:
		return Duplicate, "it is completed, but its record expires soon and may not stop a second run"
	case rec.State == store.StateCompleted:
		return Duplicate, "it is completed, so the worker treats it as a duplicate"
	case rec.State == store.StateInProgress:
		return Duplicate, "its last run has no outcome yet, and may have taken effect"
	case rec.State == store.StateAbsent && reasonImpliesRecord(reason):
		return Runs, "it runs again with no duplicate check: its record is gone, or the operation was renamed"
	case rec.State == store.StateAbsent:
		return Runs, "it runs again: no record was found, which does not prove that it never ran; " +
			"the record may have expired, or be stored under another key, operation or tenant"
	case triage.IsStuckOnDecline(rec):
		return Blocked, "a decline followed an unknown outcome, so a redrive would get the same answer: if the " +
			"provider confirms that no attempt took effect, allow a retry, which lets the decline stand, " +
			"and then redrive"
	case triage.IsTooLateToRepeat(rec, now):
		return Blocked, "an earlier attempt may have taken effect, and the provider may have forgotten " +
			"its downstream key: " + dlqmeta.RedriveAdvice(deadletter.OutcomeUnknown)
	case risky:
		return Runs, "it runs again, but an earlier attempt may have taken effect"
	case triage.HasStoredDecline(rec): // The redrive is allowed because the handler may still need to compensate.
		return Runs, "the handler runs again, but a declined step is not retried, " +
			"so first see what claimonce inspect suggests"
	case rules.PreventsRepeat(&rec):
		return Runs, "it runs again with the same downstream key, so the provider recognizes an earlier attempt"
	}
	return Runs, "it runs again"
}

func isTerminalReason(reason string) bool {
	return reason == deadletter.Failed || reason == deadletter.GivenUp || reason == deadletter.Terminated
}

func reasonImpliesRecord(reason string) bool {
	switch reason {
	case deadletter.Permanent, deadletter.Exhausted, deadletter.OutcomeUnknown, deadletter.RetentionEnding,
		deadletter.UnknownFingerprintScheme, deadletter.KeyReuse, deadletter.OutboxUnsent, deadletter.OutboxLost:
		return true
	}
	return false
}

// A recordLocator holds the keys under which a dead letter's record may be stored.
type recordLocator struct {
	dlqmeta.RecordIdentity

	partialKey    dedupe.Key   // the parts of the key that the dead letter provides
	candidateKeys []dedupe.Key // the keys to try, in order
	keysGuessed   bool         // whether the keys were guessed from the default attributes or the message ID
	assumedTenant string       // the scope's tenant, if the keys were guessed
}

// newRecordLocator derives the candidate keys from the message without performing I/O. A missing tenant may
// be taken from the scope, but a missing operation never is, because the queue may carry other operations too. If the
// operation is unknown, there are no candidate keys.
func newRecordLocator(filter Filter, m *queue.Message) recordLocator {
	l := recordLocator{RecordIdentity: dlqmeta.ParseIdentity(m.Identity)}
	l.partialKey = l.Key()
	l.keysGuessed = l.Operation == ""
	tenant, ids := l.Tenant, []string{l.ID}
	if slices.Contains(l.MessageIDs, l.ID) { // The key is a message ID, so the record may be under an earlier ID.
		ids = l.MessageIDs
	}
	// A worker may use the message ID as the idempotency key, and a redrive changes that ID, so the redriven copy must
	// carry the old ID even if the record cannot be found here. An identity written by a worker may lack the current
	// ID, because AWS's native redrive leaves the old identity on the message.
	if l.keysGuessed || len(l.MessageIDs) > 0 {
		l.MessageIDs = l.AppendMessageID(m.ID)
	}
	if l.keysGuessed {
		l.partialKey = dedupe.Key{Operation: filter.operationOf(m)}
		l.partialKey.Tenant, _, _ = m.Attribute(queue.DefaultTenantAttribute)
		l.partialKey.ID, _, _ = m.Attribute(queue.DefaultKeyAttribute)
		tenant = l.partialKey.Tenant
		l.assumedTenant = filter.Scope.Tenant // Even a Tenant attribute is a guess, as the worker may read the body.
		if !filter.OnlyKnownTenants {
			tenant = cmp.Or(tenant, filter.Scope.Tenant)
		}
		ids = []string{l.partialKey.ID}
		if l.partialKey.ID == "" {
			ids = l.MessageIDs
		}
	}
	for _, id := range ids {
		key := dedupe.Key{Tenant: tenant, Operation: l.partialKey.Operation, ID: id}
		if key.Validate() == nil && filter.Scope.Contains(key) {
			l.candidateKeys = append(l.candidateKeys, key)
		}
	}
	l.partialKey = dropInvalidKeyParts(l.partialKey)
	return l
}

// dropInvalidKeyParts clears the parts of key that are not valid in a record, since a producer can send arbitrary
// bytes.
func dropInvalidKeyParts(key dedupe.Key) dedupe.Key {
	operation := key.Operation
	key.Operation = cmp.Or(operation, "-") // An empty operation would cause the tenant and ID to be dropped too.
	key = dlqmeta.IdentityOf(key, "").Key()
	key.Operation = operation
	return key
}

func (l recordLocator) isPastRunDeadline(now time.Time) bool {
	return !l.RunDeadline.IsZero() && now.After(l.RunDeadline)
}

// load returns the record for the first candidate key that has one. If none does, it returns an absent record with the
// known parts of the key.
func (l recordLocator) load(ctx context.Context, client *dedupe.Client) (store.Record, error) {
	for _, key := range l.candidateKeys {
		rec, err := engine.FromClient(client).Load(ctx, key)
		if err == nil {
			err = rec.Validate()
		}
		if err != nil {
			return store.Record{Key: key}, err
		}
		if rec.State != store.StateAbsent {
			return rec, nil
		}
	}
	return store.Record{Key: l.partialKey}, nil
}

// RedactOwnerHash masks the owner hash in the given part of the message. The owner hash is derived from the claim's
// random token and proves that a worker wrote the dead letter, so anyone who knows it could forge a dead letter.
func (l DeadLetter) RedactOwnerHash(part []byte) []byte {
	if !l.OwnerVerified { // Otherwise a producer could hide any text by passing it off as the owner hash.
		return part
	}
	return bytes.ReplaceAll(part, []byte(dlqmeta.ParseIdentity(l.Message.Identity).OwnerHash), []byte("(hidden)"))
}

// copyForRedrive returns a copy of the message whose identity contains only the previous message IDs and the assumed
// tenant. The copy will get a new ID, so a worker that uses the message ID as the idempotency key needs the old ones to
// find the record. The worker recomputes the rest of the identity.
func (l DeadLetter) copyForRedrive() *queue.Message {
	clone := *l.Message
	clone.Identity = ""
	id := dlqmeta.RecordIdentity{MessageIDs: l.locator.MessageIDs, RedrivenFor: l.locator.assumedTenant}
	if len(id.MessageIDs) > 0 || id.RedrivenFor != "" {
		clone.Identity = id.String()
	}
	return &clone
}
