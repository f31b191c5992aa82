package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/letter"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A Fate is what would happen to a dead letter if it were moved back to its queue.
type Fate uint8

// Fates of a dead letter.
const (
	FateStays    Fate = iota // Moving it back would not help. Why says what to do first.
	FateRuns                 // Its operation would run again.
	FateAnswered             // Its operation is done or under way, so the record would answer it.
	FateInvalid              // The worker would not accept it, unless that worker has changed. That is harmless.
)

// A Letter is a dead letter with the preview of its redrive.
type Letter struct {
	Message *queue.Message
	Fate    Fate
	Why     string       // the explanation, and what to do
	Record  store.Record // the current record; if there is none, it has as much of the key as the letter gives

	// To is the queue or topic that a redrive sends the letter to, or "" if it has none. Only [Client.Look] sets it.
	To string
	// Condition says what must be true of that queue for a redrive to be safe, or is "". Only [Client.Look] sets it.
	// Show it wherever an operator confirms the redrive.
	Condition string

	// NoEffect means that the worker refused the message before any run.
	// That spares a warning, but no approval: somebody may have sent the request again under a new key.
	NoEffect bool

	// CanPayAgain means that the record does not rule out a second effect if the letter goes back. That is so unless
	// the operation is completed, has no doubt, or has not run since an operator or a reconciler allowed a retry.
	CanPayAgain bool
	Unreadable  bool // The record is damaged or of a newer schema. The letter stays, and Record holds only the key.
	// Proven means that a worker wrote the letter for Record's last run. Any other letter may be somebody else's.
	Proven bool
}

// NeedsWarning reports whether an operator must be told that a redrive can take effect twice.
func (l Letter) NeedsWarning() bool { return l.CanPayAgain && !l.NoEffect }

// Unplaced reports whether the letter's operation is not known. No record was read for such a letter.
func (l Letter) Unplaced() bool { return l.Record.Key.Operation == "" }

// Preview says what the worker would do with a dead letter. It usually costs one read, and writes nothing.
// It never looks at the body, which only the worker can decode and compare. Of s it uses Scope and Routing.
func (c *Client) Preview(ctx context.Context, s Selection, m *queue.Message) (l Letter, err error) {
	hint, now := hintOf(s, m), c.ledger().Now()
	l.Message = m
	l.Record, err = hint.load(ctx, c.Ledger)
	l.Proven = hint.Proves(l.Record)
	switch { // One unreadable record must not hide the other letters.
	case errors.Is(err, store.ErrNewerSchema):
		l.Unreadable = true
		l.Why = "a newer version of claimonce wrote its record: look again with that version"
	case errors.Is(err, store.ErrDamaged):
		l.Unreadable = true
		l.Why = "its record is damaged: repair it, then look again (" + err.Error() + ")"
	case err != nil:
		return l, err
	case m.Fault != nil:
		l.Why = "no worker can read it: " + m.Fault.Error()
	default:
		l.CanPayAgain = redriveCanPayAgain(l.Record, now)
		l.Fate, l.Why = l.fate(hint, now)
		l.NoEffect = l.hadNoEffect(hint, now)
	}
	if l.Record.HalfDone() {
		l.Why += "; it is half done, and its finished steps don't run again"
	}
	l.Why += l.TombstoneWarning()
	return l, nil
}

// isTombstone leaves out a letter that no worker can read, because its body may only have been too large to keep.
func (l Letter) isTombstone() bool {
	return l.Message.RecordKey != nil && l.Message.Body == nil && l.Message.Fault == nil
}

// TombstoneWarning is the end of Why if the letter is a Kafka tombstone, and otherwise "".
func (l Letter) TombstoneWarning() string {
	if !l.isTombstone() {
		return ""
	}
	return "; a late tombstone can delete what was saved after it, so check that first"
}

// fate trusts the letter only about why the worker refused it. All else comes from the record, which may have changed.
func (l Letter) fate(hint hint, now time.Time) (Fate, string) {
	switch reason, rec := l.Message.DeadFor, l.Record; {
	case rec.Role == store.RoleProduce && rec.State == store.StateCompleted && !l.CanPayAgain:
		return FateInvalid, "SendTx has this worker's operation name; keep this message, and follow " +
			letter.SharedNamePage
	case rec.Role != store.RolePerform && rec.State == store.StateCompleted && !l.CanPayAgain:
		// The route's record stops the message again, unless the worker has another name by now.
		return FateInvalid, letter.Advice(deadletter.SharedName) +
			"; only if the worker has never run an operation, rename the worker instead, and redrive with --invalid"
	case rec.Role != store.RolePerform, rec.State == store.StateAbsent && reason == deadletter.SharedName:
		// The letter also stays after the route's record has expired, because it may have run under its new key.
		return FateStays, letter.Advice(deadletter.SharedName)
	case rec.State == store.StateAbsent && hadEnded(reason): // An end must outlast its record, and the window.
		return FateStays, "it had ended, and its record is gone or the operation has another name; " +
			"only if it is still owed, have its producer send it again"
	case rec.State == store.StateAbsent && reason == deadletter.OlderThanWindow, rules.TooOld(&rec, hint.RunBy, now):
		return FateInvalid, "it is older than the window: " + letter.Advice(deadletter.OlderThanWindow)
	case reason == deadletter.KeyReuse && rec.Fingerprint != "" && hint.OnlyNulls:
		return FateInvalid, letter.OnlyNullsAdded
	case l.isTombstone() && (reason == deadletter.MissingKey || reason == deadletter.MalformedBody):
		return FateInvalid, l.Message.Hint + "; then redrive with --invalid"
	case isInvalid(reason), reason == deadletter.KeyReuse && rec.Fingerprint != "":
		return FateInvalid, letter.AdviceIn(rec.State, reason)
	case reason == deadletter.OutgoingLost && rec.Undispatched():
		return FateStays, letter.Advice(reason)
	case rec.State == store.StateUnknown && rec.Recovery.Source != "" &&
		waitsForFinder(rec, now) && now.After(rec.Reconcile.Until):
		// Whoever gets the message may ask. After a queue was renamed, nobody else will.
		return FateInvalid, "nobody knows whether " + inQuestion(rec) + " took effect, and it waits for " +
			theFinder(rec) + ": if that source is gone, redrive it with --invalid, " +
			"but only to a worker whose finder asks the same provider"
	case rules.DisallowedJob(&rec) || rules.DisallowedPlain(&rec):
		return FateInvalid, "the worker's handler could repeat a step: " +
			"deploy the handler and the recovery that began its steps, then redrive with --invalid"
	case l.Unplaced():
		return FateRuns, "no worker wrote this letter, and it may belong to any operation of the queue; " +
			"the worker finds its record if there is one, and otherwise runs it"
	case rec.State == store.StateAbsent && hint.guessed:
		return FateRuns, "no worker wrote this letter, and its record was not found; " +
			"the worker finds the record if there is one, and otherwise runs it"
	}
	return fateOf(l.Message.DeadFor, l.Record, l.CanPayAgain)
}

func (l Letter) hadNoEffect(hint hint, now time.Time) bool {
	// Within the window, an earlier run would have left a record.
	byWorker := !hint.guessed || lacksRoute(l.Message)
	return l.Record.State == store.StateAbsent && isInvalid(l.Message.DeadFor) && byWorker && !hint.tooOld(now)
}

// lacksRoute reports whether a worker wrote the letter because it knew no operation for it.
func lacksRoute(m *queue.Message) bool {
	return m.DeadFor == deadletter.UnknownOperation && m.Identity != ""
}

// isInvalid reports whether the reason stopped the message before its claim, as it will until the worker is changed.
func isInvalid(reason string) bool {
	return slices.Contains([]string{
		deadletter.MissingKey, deadletter.MalformedKey, deadletter.MissingTenant, deadletter.MalformedCreated,
		deadletter.MalformedBody, deadletter.UnknownOperation,
	}, reason)
}

// fateOf trusts the record over the reason, because somebody may have resolved the record since.
func fateOf(reason string, rec store.Record, risky bool) (Fate, string) {
	switch {
	case rec.State == store.StateUnknown:
		return FateStays, "nobody knows whether " + inQuestion(rec) + " took effect: " +
			letter.Advice(deadletter.Pending)
	case rec.State == store.StateTerminated:
		return FateStays, "it is terminated (" + letter.WhyTerminated(&rec) + "): " +
			letter.Advice(deadletter.Terminated)
	case rules.GivenUp(&rec):
		return FateStays, "its handler gave it up: " + letter.Advice(deadletter.GivenUp)
	case rec.State == store.StateFailed:
		return FateStays, "it failed permanently (" + rec.Reason + "): " + letter.Advice(deadletter.Failed)
	case rec.State == store.StateCompleted && rec.Undispatched():
		return FateAnswered, "it is completed; its outgoing messages will be sent"
	case rec.State == store.StateCompleted && risky:
		return FateAnswered, "it is completed, but its record expires soon and may not answer it"
	case rec.State == store.StateCompleted:
		return FateAnswered, "it is completed, so its record answers it"
	case rec.State == store.StateInProgress:
		return FateAnswered, "its last run has no outcome yet, and may have taken effect"
	case rec.State == store.StateAbsent && hadRecord(reason):
		return FateRuns, "it runs again unchecked: its record is gone, or the operation has another name"
	case rec.State == store.StateAbsent:
		return FateRuns, "it runs again: it has no record, so it never ran or its record has expired"
	case risky:
		return FateRuns, "it runs again, but an earlier attempt may have taken effect"
	}
	return FateRuns, "it runs again"
}

func hadEnded(reason string) bool {
	return reason == deadletter.Failed || reason == deadletter.GivenUp || reason == deadletter.Terminated
}

func hadRecord(reason string) bool {
	switch reason {
	case deadletter.Permanent, deadletter.Exhausted, deadletter.Pending,
		deadletter.UnknownScheme, deadletter.KeyReuse, deadletter.OutgoingUnsent, deadletter.OutgoingLost:
		return true
	}
	return false
}

// A hint says where a dead letter's record may be.
type hint struct {
	letter.Identity

	known   dedupe.Key   // as much of the key as the letter itself gives
	keys    []dedupe.Key // the records to try, in order
	guessed bool         // The letter names no record, so the keys come from the default attributes and its id.
}

// hintOf makes no call. The scope gives the tenant of a letter that doesn't name it, but never the operation: the queue
// may carry others. A letter whose operation is not known has no keys to try.
func hintOf(s Selection, m *queue.Message) hint {
	l := hint{Identity: letter.ParseIdentity(m.Identity)}
	l.known = l.Key()
	l.guessed = l.Operation == ""
	tenant, ids := l.Tenant, []string{l.ID}
	// If its id is the worker's key, the copy needs that id, even if the record cannot be found from here.
	// A worker's identity may lack the id, because AWS's own redrive leaves the identity on the message.
	if l.guessed || len(l.MessageIDs) > 0 {
		l.MessageIDs = l.WithMessageID(m.ID)
	}
	if l.guessed {
		l.known = dedupe.Key{Operation: OperationOf(s.Routing, m)}
		l.known.Tenant, _, _ = m.Attribute(queue.DefaultTenantAttribute)
		l.known.ID, _, _ = m.Attribute(queue.DefaultKeyAttribute)
		tenant = cmp.Or(l.known.Tenant, s.Scope.Tenant)
		ids = []string{l.known.ID}
		if l.known.ID == "" {
			ids = l.MessageIDs
		}
	}
	for _, id := range ids {
		key := dedupe.Key{Tenant: tenant, Operation: l.known.Operation, ID: id}
		if letter.UsableKey(key) && s.Scope.Has(key) {
			l.keys = append(l.keys, key)
		}
	}
	l.known = usablePart(l.known)
	return l
}

// usablePart drops the parts that no record can have, because a producer may have chosen any bytes.
func usablePart(key dedupe.Key) dedupe.Key {
	operation := key.Operation
	key.Operation = cmp.Or(operation, "-") // Without one, the tenant and the id would be dropped too.
	key = letter.IdentityOf(key, "").Key()
	key.Operation = operation
	return key
}

func (l hint) tooOld(now time.Time) bool { return !l.RunBy.IsZero() && now.After(l.RunBy) }

// load returns the first record that exists. Otherwise it returns an absent one, with the known part of the key.
func (l hint) load(ctx context.Context, ledger *dedupe.Ledger) (store.Record, error) {
	for _, key := range l.keys {
		rec, err := ledger.Load(ctx, key)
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
	return store.Record{Key: l.known}, nil
}

// WithoutSeal returns a part of the letter's message with its seal blanked. Whoever knows the seal can forge the proof.
func (l Letter) WithoutSeal(part []byte) []byte {
	if !l.Proven { // A producer could name any text as its seal, and so hide that text.
		return part
	}
	return bytes.ReplaceAll(part, []byte(letter.ParseIdentity(l.Message.Identity).Seal), []byte("(hidden)"))
}

// forRedrive leaves only the message's ids in its identity. The worker derives all the rest again.
func forRedrive(m *queue.Message) *queue.Message {
	back := *m
	back.Identity = ""
	if ids := hintOf(Selection{}, m).MessageIDs; len(ids) > 0 {
		back.Identity = letter.Identity{MessageIDs: ids}.String()
	}
	return &back
}
