package simulation_test

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

// checkRemoval is called for each message deleted from the queue. It checks that the order took effect or was
// dead-lettered.
func (s *simulation) checkRemoval(o order) {
	done := slices.ContainsFunc(s.payments(o.key), func(p payment) bool { return p.amount == o.amount })
	if !done && !slices.ContainsFunc(s.transport.deadLetters(), func(l deadLetter) bool { return l.order == o }) {
		s.complain(o.key,
			"a message with amount %d was deleted without taking effect or being dead-lettered", o.amount)
	}
}

// checkPaidOnce is called after each provider response, so that a duplicate effect is reported as soon as it happens.
func (s *simulation) checkPaidOnce(key string) {
	if all := s.payments(key); s.row.once && len(all) > 1 {
		s.complain(key, "took effect more than once: %v", all)
	}
}

// drainAndVerify verifies the outcome of a chaos run. It waits for the system to become idle, redrives the dead
// letters, and then resends every request, checking the results after each phase.
func (s *simulation) drainAndVerify(all []demand, last *process) {
	if s.topic != nil {
		s.all.Go(func() {
			<-time.After(time.Minute) // Give the stopped workers time to shut down.
			if err := s.topic.removeDeadMembers(func(name string) bool { return name == last.name }); err != nil {
				s.t.Error(err)
			}
		})
	}
	s.await("after the chaos run", all)
	s.check(all, false)
	if s.failed() {
		return
	}
	s.redriveUntilEachHadItsAttempts(all)
	s.check(all, true)
	s.checkResends(all)
}

// redriveUntilEachHadItsAttempts allows for the cases in which one redrive is not enough. If a message was
// dead-lettered before its attempts ran out, the first redrive gets only the remaining ones. And with a low
// maxReceiveCount, an operation's remaining scripted failures can use up the redriven message's deliveries too.
func (s *simulation) redriveUntilEachHadItsAttempts(all []demand) {
	// An ordered message whose handler has panicked is dead-lettered while its outcome is still unknown.
	leftEarly := map[string]bool{}
	for _, l := range s.transport.deadLetters() {
		if l.reason == deadletter.OutcomeUnknown && s.record(l.key).Retry.Attempt > 0 {
			leftEarly[l.key] = true
		}
	}
	s.redrive(all)
	usedTheRest := func(d demand) bool { return leftEarly[d.key] && s.record(d.key).Retry.ExhaustedMessageID != "" }
	if slices.ContainsFunc(all, usedTheRest) {
		s.redrive(all)
	}
	ranOut := func(d demand) bool {
		return s.ranOutOfDeliveries(d.key) && s.record(d.key).State == store.StateRetryable
	}
	for i := 0; i < s.maxAttempts && slices.ContainsFunc(all, ranOut); i += s.receives {
		s.redrive(all)
	}
}

func (s *simulation) redrive(all []demand) {
	s.note("operator", "", "redrives %d dead letters", len(s.transport.deadLetters()))
	if err := s.transport.redrive(); err != nil {
		s.t.Fatal(err)
	}
	s.await("after a redrive", all)
}

// drainTimeout is how long the system may take to become idle. It is generous because an operation can repeatedly have
// an unknown outcome, be looked up, and run again until it is out of attempts.
const drainTimeout = 12 * time.Hour

func (s *simulation) await(when string, all []demand) {
	began, quiet := time.Now(), 0
	for time.Since(began) < drainTimeout {
		if s.failed() {
			return
		}
		<-time.After(time.Minute + time.Since(began)/8)
		if s.transport.left() > 0 || slices.ContainsFunc(all, s.isActive) {
			quiet = 0
		} else if quiet++; quiet == 2 { // Any in-flight requests have arrived by now.
			s.note("", "", "the system is idle %s (took %v)", when, time.Since(began))
			return
		}
	}
	s.complain("", "the system did not become idle %s: %d messages remain", when, s.transport.left())
	for _, d := range all {
		if s.isActive(d) {
			s.complain(d.key, "is still %v", s.record(d.key).State)
		}
	}
}

// isActive reports whether the operation is still expected to make progress without an operator.
func (s *simulation) isActive(d demand) bool {
	if s.isRunning(d.key) {
		return true
	}
	switch rec := s.record(d.key); rec.State {
	case store.StateInProgress:
		return !s.stranded(rec)
	case store.StateCompleted:
		return rec.HasUnsentMessages()
	case store.StateUnknown:
		// An ambiguous decline needs an operator, so the reconciler does not look it up.
		return s.row.hasLookups() && rec.Reconcile.Attempts < 30 && rec.Attention.Reasons&store.AttentionDeclined == 0
	default:
		return false
	}
}

// stranded reports whether the record was left in progress with no message to resume it. This happens if the worker
// died during the message's last delivery, or while handling a duplicate of a dead-lettered message. The operation
// resumes when an operator redrives the message. A reconciler would find it too, but its scan can take a day.
func (s *simulation) stranded(rec store.Record) bool {
	waitsForRedrive := s.ranOutOfDeliveries(rec.Key.ID) || !s.row.hasLookups() && s.hasDeadLetter(rec.Key.ID)
	return waitsForRedrive && time.Since(rec.Lease.LockedUntil) > 10*time.Minute && s.transport.left() == 0
}

// ranOutOfDeliveries reports whether the key has a dead letter and maxReceiveCount is low enough for the injected
// faults to have exhausted it.
func (s *simulation) ranOutOfDeliveries(key string) bool {
	return s.topic == nil && s.receives <= 10 && s.hasDeadLetter(key)
}

func (s *simulation) hasDeadLetter(key string) bool {
	return slices.ContainsFunc(s.transport.deadLetters(), func(l deadLetter) bool { return l.key == key })
}

func (s *simulation) record(key string) store.Record {
	rec, err := s.records.Load(context.Background(), dedupe.Key{Operation: operationName, ID: key})
	if err != nil {
		s.t.Fatal(err)
	}
	return rec
}

// check compares every operation's record with what actually happened. last is true for the final check, after all
// redrives.
func (s *simulation) check(all []demand, last bool) {
	if s.topic != nil {
		s.topic.verify()
	}
	if s.fifo != nil {
		s.fifo.verify()
	}
	listed := s.listed()
	for _, d := range all {
		rec, paid := s.record(d.key), s.payments(d.key)
		bad := func(wrong bool, what string) {
			if wrong {
				s.complain(d.key, "%s: its record is %v (%s) and it was paid %d times: %v",
					what, rec.State, rec.Reason, len(paid), paid)
			}
		}
		bad(s.row.once && len(paid) > 1, "took effect more than once")
		bad(len(paid) > 1 && slices.ContainsFunc(paid, func(p payment) bool { return p.amount != paid[0].amount }),
			"two different requests took effect with the same key")
		if s.row.payout {
			s.checkPayout(d, rec)
		}
		switch rec.State {
		case store.StateCompleted:
			bad(!slices.ContainsFunc(paid, func(p payment) bool { return p.id == s.result(rec).ID }),
				"completed with a result that matches none of its payments: "+s.result(rec).ID)
			bad(!s.row.call && len(s.repliesOf(d.key)) != 1, "completed without sending exactly one reply")
		case store.StateFailed:
			bad(len(paid) > 0, "marked as failed despite taking effect")
		case store.StateUnknown, store.StateRetryable:
			// If the message ran out of deliveries first, the record needs attention only once its retry is overdue.
			listedLater := rec.State == store.StateRetryable && !rec.Attention.At.IsZero() &&
				s.ranOutOfDeliveries(d.key)
			bad(!listed[d.key] && (last || !listedLater), "unresolved but not listed as needing attention")
			// Once the downstream key has expired, only an operator can resolve the outcome.
			forgotten := s.row.kind == fakebank.ForgetsKeys && rec.ReasonCode == store.ReasonKeyExpired
			bad(last && s.row.selfResolves() && !d.declines() && !forgotten, "never finished")
		case store.StateInProgress:
			bad(last || !s.stranded(rec), "lost")
		default: // A record may be absent only if the message ran out of deliveries before it was claimed.
			bad(last || len(paid) > 0 || !s.ranOutOfDeliveries(d.key), "lost")
		}
	}
}

// listed returns the keys of the operations that need attention.
func (s *simulation) listed() map[string]bool {
	all := map[string]bool{}
	for page := ""; ; {
		got, err := s.records.List(context.Background(), store.Query{Attention: true, Cursor: page, Limit: 100})
		if err != nil {
			s.t.Fatal(err)
		}
		for _, rec := range got.Records {
			all[rec.Key.ID] = true
		}
		if page = got.NextCursor; page == "" {
			return all
		}
	}
}

func (s *simulation) result(rec store.Record) (r receipt) {
	into := any(&r)
	if s.row.call {
		into = &r.ID
	}
	if rec.Result == nil || json.Unmarshal(rec.Result.Body, into) != nil {
		return receipt{ID: "none"}
	}
	return r
}

func (s *simulation) repliesOf(key string) map[string]bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.replies[key]
}

// checkResends resends each request, followed by a different request with the same key. The duplicate must be replayed
// from the record, and the different request must be rejected.
func (s *simulation) checkResends(all []demand) {
	producer := s.process("producer")
	type before struct {
		runs, paid, rejected int
		state                store.State
	}
	rejected := func(o order) (n int) {
		for _, l := range s.transport.deadLetters() {
			if l.order == o && l.reason == deadletter.KeyReuse {
				n++
			}
		}
		return n
	}
	was := map[string]before{}
	for _, d := range all {
		o := d.order
		if paid := s.payments(d.key); len(paid) > 0 {
			o.amount = paid[0].amount // A conflicting request with the same key may have won.
		}
		third := o
		third.amount += 5000
		was[d.key] = before{s.runCount(d.key), len(s.payments(d.key)), rejected(third), s.record(d.key).State}
		s.send(producer, o)
		s.send(producer, third)
	}
	s.await("after duplicates", all)
	for _, d := range all {
		w := was[d.key]
		third := d.order
		if paid := s.payments(d.key); len(paid) > 0 {
			third.amount = paid[0].amount
		}
		third.amount += 5000
		if w.state == store.StateCompleted && (s.runCount(d.key) != w.runs || len(s.payments(d.key)) != w.paid) {
			s.complain(d.key, "ran again for a duplicate although it was completed")
		}
		if rejected(third) == w.rejected {
			s.complain(d.key, "a different request with the same key was not rejected")
		}
	}
}
