package consumer

import (
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/letter"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// finalLetter words the dead letter for a final fate.
func finalLetter(fate engine.Fate, rec *store.Record) queue.Disposal {
	switch {
	case fate == engine.FateDeclined:
		return advisedLetter(deadletter.Permanent, rec.Reason, rec)
	case fate == engine.FateExhausted:
		return advisedLetter(deadletter.Exhausted, rec.Reason, rec)
	case fate == engine.FateKeyReuse:
		detail := "the key was used for another request; " + letter.AdviceIn(rec.State, deadletter.KeyReuse)
		return deadLetter(deadletter.KeyReuse, detail)
	case fate == engine.FateSharedName:
		return deadLetter(deadletter.SharedName, letter.Advice(deadletter.SharedName))
	case rec.State == store.StateTerminated: // Also after GiveUp, because given_up promises that nothing happened.
		return advisedLetter(deadletter.Terminated, letter.WhyTerminated(rec), rec)
	case rules.GivenUp(rec):
		return advisedLetter(deadletter.GivenUp, rec.Reason, rec)
	}
	return deadLetter(deadletter.Failed, rec.Reason)
}

// advisedLetter repeats the advice in the detail, because a source may have no room for the history.
func advisedLetter(reason, cause string, rec *store.Record) queue.Disposal {
	return deadLetter(reason, cause+"; "+advice(reason, letter.HistoryOf(*rec)))
}

// advice is [letter.AdviceIn], unless a step has finished. Whoever starts such an operation anew pays twice.
func advice(reason string, h letter.History) string {
	next := letter.AdviceIn(h.State, reason)
	switch {
	case h.Finished == "":
		return next
	case reason == deadletter.Exhausted:
		next = "move the message back to its queue to go on with the rest"
	case reason == deadletter.Permanent && h.InDoubt == "": // A redrive would meet the same decline.
		next = "finish or reverse the operation by hand, then resolve the record"
	}
	return warningAbout(h) + "; " + next
}

// warningAbout says why an operation must not be started anew, or returns "" if its record shows no effect.
func warningAbout(h letter.History) string {
	const never = ", so never resend it under another key"
	switch {
	case h.Finished != "":
		return "half done (finished steps: " + h.Finished + ")" + never
	case h.State == store.StateCompleted:
		return "its key is completed" + never
	case h.MayHaveEffect:
		return "its key may have taken effect" + never
	case h.State == store.StateTerminated:
		return "its key is terminated, so make sure that it is still owed before you resend it under another key"
	}
	return ""
}

func deadLetter(reason, detail string) queue.Disposal {
	return queue.Disposal{Disposition: queue.DeadLettered, Reason: reason, Detail: detail}
}

// letterIdentity tells the tools where a dead letter's record is, so that they need none of the worker's settings.
func (j *job) letterIdentity(d queue.Disposal) string {
	key := j.Event.Key
	if j.invalid != nil && j.invalid.Reason == deadletter.MalformedKey { // The worker used no key.
		key.ID = ""
	}
	id := letter.IdentityOf(key, j.owner)
	id.CreatedAt = j.created.UTC()
	id.OnlyNulls = d.Detail == letter.OnlyNullsAdded
	if !j.created.IsZero() && j.route.cfg.AcceptOlderThanWindow == "" {
		id.RunBy = id.CreatedAt.Add(j.route.ledger.Rules().MaxAge())
	}
	switch {
	case !j.route.cfg.Key.messageID && j.route != j.c.unrouted: // A newer worker's route may take the id as the key.
	case j.history.State != store.StateAbsent: // The message has met its record, so its other ids no longer matter.
		id.MessageIDs = []string{id.ID}
	default:
		id.MessageIDs = letter.ParseIdentity(j.Message.Identity).WithMessageID(j.Message.ID)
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
	for _, key.ID = range letter.ParseIdentity(j.Message.Identity).MessageIDs {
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
