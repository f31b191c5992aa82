package consumer

import (
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/letterid"
	"github.com/claimonce/claimonce/internal/reasons"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// letterIdentity tells the tools where a dead letter's record is, so that they need none of the worker's settings.
func (j *job) letterIdentity(d queue.Disposal) string {
	key := j.Event.Key
	if j.refusal != nil && j.refusal.Reason == deadletter.MalformedKey { // The worker used no key.
		key.ID = ""
	}
	id := letterid.Of(key, j.owner)
	id.CreatedAt, id.NoEffect = j.created.UTC(), j.noEffect
	id.OnlyNulls = d.Detail == reasons.OnlyNullsAdded
	if !j.created.IsZero() && j.route.cfg.AcceptOlderThanWindow == "" {
		id.RunBy = id.CreatedAt.Add(j.route.ledger.Rules().MaxAge())
	}
	switch {
	case !j.route.cfg.Key.messageID && j.route != j.c.unrouted: // A newer worker's route may take the id as the key.
	case j.history.State != store.StateAbsent: // The message has met its record, so its other ids no longer matter.
		id.MessageIDs = []string{id.ID}
	default:
		id.MessageIDs = letterid.Parse(j.Message.Identity).WithMessageID(j.Message.ID)
	}
	return id.String()
}

// useEarlierID gives a redriven message its first key back, if the key is the message's id.
// An id without a record doesn't count. A producer could forge it, to take the key of a message that has not run yet.
func (j *job) useEarlierID() error {
	if !j.route.cfg.Key.messageID || j.Message.Identity == "" {
		return nil
	}
	key := j.Event.Key
	for _, key.ID = range letterid.Parse(j.Message.Identity).MessageIDs {
		if j.route.ledger.ValidateKey(key) != nil {
			continue
		}
		rec, err := j.route.ledger.Load(j.StoreContext(), key)
		if err != nil {
			return err
		}
		if rec.State != store.StateAbsent {
			j.keyMu.Lock()
			j.Event.Key = key
			j.keyMu.Unlock()
			break
		}
	}
	return nil
}
