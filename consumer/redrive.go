package consumer

import (
	"context"

	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

// Fate is what comes of a dead letter that is moved back to its queue.
type Fate uint8

// Fates of a dead letter.
const (
	FateStays    Fate = iota // moved back it would do harm or no good; Why says what to do first
	FateRuns                 // its operation runs again, once
	FateAnswered             // its operation is done, or under way; the message is answered by that and runs nothing
	FateFailed               // its operation failed for good, and does so again unless its record is released before: that it had no effect is sure
	FateRefused              // it was refused for what it says, and is again unless its consumer has changed meanwhile; no harm is done
)

// A Redrive is a look ahead at a dead letter.
type Redrive struct {
	Fate   Fate
	Why    string        // for people: why, and what to do
	Reason string        // why it would be refused, or why it is a dead letter; "" if the broker made it one by itself
	Record dedupe.Record // as it is now; its Key is set as far as the message tells it
	Keep   []string      // the attributes that the moved message needs, the most important first
}

// Redrive says what would come of a dead letter if it were moved back to this consumer's queue, by the rules that its next delivery meets: for
// operators, before they do that. It writes nothing, and runs nothing; one read. m may come from a source of the dead letters.
//
// It does not decode the body nor compare the request: of those it believes what the dead letter says.
func (c *Consumer) Redrive(ctx context.Context, m *queue.Message) (Redrive, error) {
	key, ref := c.identify(m)
	d := Redrive{Reason: m.DeadFor, Keep: c.needed, Record: dedupe.Record{Key: key}}
	if ref == nil {
		_, ref = c.age(m, c.ledger.Now())
	}
	if ref != nil {
		d.Reason, d.Why = ref.reason, ref.err.Error()+"; "+deadletter.Advice(ref.reason)
		return d, nil //nolint:nilerr // that it would be refused is the answer
	}
	rec, err := c.ledger.Load(ctx, key)
	if err != nil {
		return d, err
	}
	d.Record = rec
	d.Fate, d.Why = fateOf(m.DeadFor, rec)
	return d, nil
}

// fateOf goes by the record first: since the letter was written, a person or a reconciler may have settled it.
func fateOf(reason string, rec dedupe.Record) (Fate, string) {
	switch {
	case reason == deadletter.KeyReuse && rec.State != dedupe.StateAbsent && rec.Fingerprint != "":
		return FateStays, deadletter.Advice(deadletter.KeyReuse)
	case reason == deadletter.OutgoingLost && rec.Undispatched():
		return FateStays, deadletter.Advice(deadletter.OutgoingLost)
	case reason == deadletter.MalformedBody:
		return FateRefused, deadletter.Advice(deadletter.MalformedBody)
	}
	switch rec.State {
	case dedupe.StateUnknown:
		return FateStays, "nobody knows whether it took effect: " + deadletter.Advice(deadletter.Pending)
	case dedupe.StateFailed:
		return FateFailed, "it failed for good: " + deadletter.Advice(deadletter.Failed)
	case dedupe.StateCompleted:
		if rec.Undispatched() {
			return FateAnswered, "it took effect; what it was to send is sent now"
		}
		return FateAnswered, "it took effect: answered from its record"
	case dedupe.StateInProgress:
		return FateAnswered, "its last run is not over, or was abandoned: the record decides, and nothing runs twice at a time"
	case dedupe.StateAbsent:
		if hadRecord(reason) {
			return FateRuns, "it runs again: its record has expired or was removed, unless its operation has another name than the one given here"
		}
	case dedupe.StateReleased:
	}
	return FateRuns, "it runs again"
}

// hadRecord: what the dead letter says comes from a record.
func hadRecord(reason string) bool {
	switch reason {
	case deadletter.Failed, deadletter.Permanent, deadletter.Exhausted, deadletter.Pending,
		deadletter.UnknownScheme, deadletter.KeyReuse, deadletter.OutgoingUnsent, deadletter.OutgoingLost:
		return true
	}
	return false
}
