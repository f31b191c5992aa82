package oncall

import (
	"context"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/operator"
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
	FateFailed               // It would fail again from its record, unless the record is released first.
	FateRefused              // It would be refused again, unless the consumer has changed. That is harmless.
)

// A Redrive is the result of [PreviewRedrive].
type Redrive struct {
	Fate   Fate
	Why    string       // the explanation, and what to do
	Reason string       // why it would be refused, or why it is a dead letter; empty if the broker moved it
	Record store.Record // the current record, with as much of the key as the message gives
	Keep   []string     // the attributes that the redriven copy needs

	// CanPayAgain means that the record does not rule out a second effect if the letter goes back. That is so unless
	// the operation is completed, has no doubt, or was released by a person or a reconciler and has not run since.
	CanPayAgain bool
}

// PreviewRedrive says what c would do with a dead letter. It costs one read and writes nothing.
// It does not decode or compare the body, but believes the dead letter's reason.
func PreviewRedrive(ctx context.Context, c operator.Consumer, m *queue.Message) (Redrive, error) {
	key, refusal := c.Identify(m)
	r := Redrive{Reason: m.DeadFor, Record: store.Record{Key: key}, Keep: c.Attributes()}
	if refusal != nil {
		r.Reason, r.Why = refusal.Reason, refusal.Err.Error()+"; "+deadletter.Advice(refusal.Reason)
		return r, nil //nolint:nilerr // The refusal is the answer.
	}
	rec, err := c.Ledger().Load(ctx, key)
	if err == nil {
		err = rec.Validate()
	}
	if err != nil {
		return r, err
	}
	r.Record, r.CanPayAgain = rec, decision.RedriveCanPayAgain(rec, (*engine.Ledger)(c.Ledger()).Now())
	r.Fate, r.Why = fateOf(m.DeadFor, rec, r.CanPayAgain)
	if rec.HalfDone() {
		r.Why += "; it is half done, and its finished steps don't run again"
	}
	return r, nil
}

// fateOf trusts the record over the reason, because somebody may have resolved the record since.
func fateOf(reason string, rec store.Record, canPayAgain bool) (Fate, string) {
	switch {
	case reason == deadletter.MissingTenant && rec.Key.Tenant == "":
		return FateRefused, "the worker expects a tenant: add --tenant-attribute; " +
			"if the worker no longer needs one, redrive with --malformed"
	case rec.Role != store.RolePerform && rec.Fingerprint != "":
		return FateStays, deadletter.Advice(deadletter.SharedName)
	case reason == deadletter.KeyReuse && rec.State != store.StateAbsent && rec.Fingerprint != "",
		reason == deadletter.OutgoingLost && rec.Undispatched():
		return FateStays, deadletter.Advice(reason)
	case reason == deadletter.MalformedBody:
		return FateRefused, deadletter.Advice(reason)
	case rec.State == store.StateUnknown:
		return FateStays, "nobody knows whether " + inQuestion(rec) + " took effect: " +
			deadletter.Advice(deadletter.Pending)
	case rec.State == store.StateFailed:
		return FateFailed, "it failed permanently: " + deadletter.Advice(deadletter.Failed)
	case rec.State == store.StateCompleted && rec.Undispatched():
		return FateAnswered, "it took effect; its outgoing messages will be sent"
	case rec.State == store.StateCompleted && canPayAgain:
		return FateAnswered, "it took effect, but its record expires soon and may not answer it"
	case rec.State == store.StateCompleted:
		return FateAnswered, "it took effect, so its record answers it"
	case rec.State == store.StateInProgress:
		return FateAnswered, "its last run has no outcome yet, and may have taken effect"
	case rec.State == store.StateAbsent && hadRecord(reason):
		return FateRuns, "it runs again unchecked: its record is gone, or the operation has another name"
	case rec.State == store.StateAbsent:
		return FateRuns, "it runs again: it has no record, so it never ran or its record has expired"
	case canPayAgain:
		return FateRuns, "it runs again, but an earlier attempt may have taken effect"
	}
	return FateRuns, "it runs again"
}

func hadRecord(reason string) bool {
	switch reason {
	case deadletter.Failed, deadletter.Permanent, deadletter.Exhausted, deadletter.Pending,
		deadletter.UnknownScheme, deadletter.KeyReuse, deadletter.OutgoingUnsent, deadletter.OutgoingLost:
		return true
	}
	return false
}
