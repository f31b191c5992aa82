package oncall

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A lead says where a dead letter's record may be.
type lead struct {
	letterid.Identity

	known   dedupe.Key   // as much of the key as the letter itself gives
	keys    []dedupe.Key // the records to try, in order
	guessed bool         // The letter names no record, so the keys come from the default attributes and its id.
}

// leadOf makes no call. The scope gives the tenant of a letter that doesn't name it, but never the operation: the queue
// may carry others. A letter whose operation is not known has no keys to try.
func leadOf(s Selection, m *queue.Message) lead {
	l := lead{Identity: letterid.Parse(m.Identity)}
	l.known, l.guessed = l.Key(), l.Operation == ""
	tenant, ids := l.Tenant, []string{l.ID}
	// If its id is the worker's key, the copy needs that id, even if the record cannot be found from here.
	// A worker's identity may lack the id, because AWS's own redrive leaves the identity on the message.
	if l.guessed || len(l.MessageIDs) > 0 {
		l.MessageIDs = l.WithMessageID(m.ID)
	}
	if l.guessed {
		l.known = dedupe.Key{Operation: s.Routing.OperationOf(m)}
		l.known.Tenant, _, _ = m.Attribute(queue.DefaultTenantAttribute)
		l.known.ID, _, _ = m.Attribute(queue.DefaultKeyAttribute)
		if tenant, ids = cmp.Or(l.known.Tenant, s.Scope.Tenant), []string{l.known.ID}; l.known.ID == "" {
			ids = l.MessageIDs
		}
	}
	for _, id := range ids {
		key := dedupe.Key{Tenant: tenant, Operation: l.known.Operation, ID: id}
		if letterid.Usable(key) && s.Scope.Has(key) {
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
	key = letterid.Of(key, "").Key()
	key.Operation = operation
	return key
}

func (l lead) tooOld(now time.Time) bool { return !l.RunBy.IsZero() && now.After(l.RunBy) }

// load returns the first record that exists. Otherwise it returns an absent one, with the known part of the key.
func (l lead) load(ctx context.Context, ledger *dedupe.Ledger) (store.Record, error) {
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
	return bytes.ReplaceAll(part, []byte(letterid.Parse(l.Message.Identity).Seal), []byte("(hidden)"))
}

// forRedrive leaves only the message's ids in its identity. The worker derives all the rest again.
func forRedrive(m *queue.Message) *queue.Message {
	back := *m
	back.Identity = ""
	if ids := leadOf(Selection{}, m).MessageIDs; len(ids) > 0 {
		back.Identity = letterid.Identity{MessageIDs: ids}.String()
	}
	return &back
}
