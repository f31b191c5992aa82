package rules

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file says what a finished record keeps: its steps with the provider's ids, its labels and the time of its end.
// People and programs read them for the whole window, and compare them with the provider's statement.
//
// No rule depends on the steps of a completed record. A person who lets it run again drops them: see [forgetRun].

// keepReceipts leaves what a completed record knows about its steps.
// Whoever completes a record vouches for its interrupted step.
func keepReceipts(next *store.Record) {
	// An id is often the result itself, so it is not kept where the result must not be.
	secret := next.Result != nil && next.Result.Replay != store.ReplayStored
	for i := range next.Marks {
		mark := &next.Marks[i]
		if mark.State != store.StepFinished || secret {
			mark.Text = "" // A refusal may quote the request.
		}
		if mark.State == store.StepOpen || mark.State == store.StepInDoubt {
			mark.State = store.StepFinished
		}
	}
}

// learnIDs adds the ids that a person did not have when they completed the record for its owner.
func learnIDs(next *store.Record, ends []store.Mark) {
	for _, end := range ends {
		i := markIndex(next.Marks, end.Step)
		if end.State == store.StepFinished && i >= 0 && next.Marks[i].Text == "" {
			next.Marks[i].Text = end.Text
		}
	}
}

// dropAttempt removes what only a running operation needs. Most records are completed ones, and DynamoDB bills each
// KiB. The lease stays while messages are unsent, because a reconciler leaves them to their owner until it ends.
func dropAttempt(next *store.Record) {
	next.Handler = store.HandlerPlain
	next.Source = ""
	next.OwnerWroteAt = time.Time{}
	next.FirstAttemptAt = time.Time{}
	next.KeyExpiresAt = time.Time{}
	if !next.Undispatched() {
		next.LockedUntil = time.Time{}
	}
}

// denyInterrupted notes that a failed operation's interrupted step had no effect. The mark stays, so that a booking
// under its key can be traced to this record.
func denyInterrupted(next *store.Record) {
	if i := interrupted(next); i >= 0 {
		next.Marks[i].State, next.Marks[i].Text = store.StepNotBegun, ""
	}
}

// forgetRun drops the steps of a finished operation that is to run again. Otherwise the new run would only replay
// them. A failed operation that is half done goes on where it stopped.
func forgetRun(next *store.Record) {
	if next.Finished() && !next.HalfDone() {
		next.Marks = nil
	}
}

// imported records a key as done or failed although nothing has run. It never replaces a record, whatever its state.
func (m *machine) imported(e Override) Decision {
	switch {
	case e.Operator == "":
		return m.disallow("an import must say who makes it")
	case !m.absent():
		return m.disallow("it has a record, which an import never replaces")
	}
	next := &store.Record{
		Key: m.rec.Key, Owner: e.NewOwner, Window: m.Window.Truncate(time.Millisecond),
		Fence: m.now.UnixMilli(), CreatedAt: m.now, ClaimedAt: m.now,
	}
	if e.Failed {
		next = m.toFailed(next, e.Reason)
	} else {
		next = m.toCompleted(next, nil)
	}
	next.ImportedBy = e.Operator
	next.Reason = e.Reason
	return m.write(next, outcome.Applied)
}
