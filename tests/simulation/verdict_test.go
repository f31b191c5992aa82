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

// gone is told of each message that leaves the queue permanently: what it asks for was done, or it is a dead letter.
func (s *simulation) gone(o order) {
	done := slices.ContainsFunc(s.payments(o.key), func(p payment) bool { return p.amount == o.amount })
	if !done && !slices.ContainsFunc(s.transport.deadLetters(), func(l deadLetter) bool { return l.order == o }) {
		s.complain(o.key,
			"a message that asks for %d was removed, though that neither took effect nor is it a dead letter", o.amount)
	}
}

// paid is told of each response of the provider, so that a second effect is seen where it happens.
func (s *simulation) paid(key string) {
	if all := s.payments(key); s.row.once && len(all) > 1 {
		s.complain(key, "took effect more than once: %v", all)
	}
}

// rest waits until nothing moves any more, has an operator bring the dead letters back, asks for everything once more,
// and judges.
func (s *simulation) rest(all []demand, last *process) {
	if s.topic != nil {
		s.all.Go(func() {
			<-time.After(time.Minute) // for those who are told to stop
			if err := s.topic.bury(func(name string) bool { return name == last.name }); err != nil {
				s.t.Error(err)
			}
		})
	}
	s.await("after the chaos run", all)
	s.check(all, false)
	if s.failed() {
		return
	}
	s.redrive(all)
	// With few receives, the failures that are left of an operation's script can use up a redrive's deliveries too.
	// And if the deliveries ran out before the attempts, the first redrive gets only the attempts that were left.
	ranOut := func(d demand) bool {
		return s.ranOutOfDeliveries(d.key) && s.record(d.key).State == store.StateRetryable
	}
	for i := 0; i < s.maxAttempts && slices.ContainsFunc(all, ranOut); i += s.receives {
		s.redrive(all)
	}
	s.check(all, true)
	s.again(all)
}

func (s *simulation) redrive(all []demand) {
	s.note("operator", "", "brings %d dead letters back", len(s.transport.deadLetters()))
	if err := s.transport.redrive(); err != nil {
		s.t.Fatal(err)
	}
	s.await("after a redrive", all)
}

// maxRest is how long it may take: an operation can be unknown, asked about and run again until it has no attempts
// left.
const maxRest = 12 * time.Hour

func (s *simulation) await(when string, all []demand) {
	began, quiet := time.Now(), 0
	for time.Since(began) < maxRest {
		if s.failed() {
			return
		}
		<-time.After(time.Minute + time.Since(began)/8)
		if s.transport.left() > 0 || slices.ContainsFunc(all, s.moves) {
			quiet = 0
		} else if quiet++; quiet == 2 { // what was on its way has arrived
			s.note("", "", "everything rests %s, after %v", when, time.Since(began))
			return
		}
	}
	s.complain("", "no rest %s: %d messages are left", when, s.transport.left())
	for _, d := range all {
		if s.moves(d) {
			s.complain(d.key, "is still %v", s.record(d.key).State)
		}
	}
}

// moves: something is still going to happen to the operation by itself.
func (s *simulation) moves(d demand) bool {
	if s.isRunning(d.key) {
		return true
	}
	switch rec := s.record(d.key); rec.State {
	case store.StateInProgress:
		return !s.stranded(rec)
	case store.StateCompleted:
		return rec.HasUnsentMessages()
	case store.StateUnknown:
		// A decline in doubt waits for an operator, so no reconciler asks about it.
		return s.row.hasLookups() && rec.Reconcile.Attempts < 30 && rec.Attention.Reasons&store.AttentionDeclined == 0
	default:
		return false
	}
}

// stranded reports whether the last run died on its message's last delivery, or with a copy of a dead letter. The
// record goes on when an operator redrives the message. A reconciler finds it too, but its scan can take a day.
func (s *simulation) stranded(rec store.Record) bool {
	waitsForRedrive := s.ranOutOfDeliveries(rec.Key.ID) || !s.row.hasLookups() && s.hasDeadLetter(rec.Key.ID)
	return waitsForRedrive && time.Since(rec.Lease.LockedUntil) > 10*time.Minute && s.transport.left() == 0
}

// ranOutOfDeliveries reports whether the key has a dead letter, on a queue whose few receives the faults can use up.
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

// check compares every operation's record with what really happened. last: nothing is to come any more.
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
				s.complain(d.key, "%s: its record is %v (%s), it was paid %d times, %v",
					what, rec.State, rec.Reason, len(paid), paid)
			}
		}
		bad(s.row.once && len(paid) > 1, "took effect more than once")
		bad(len(paid) > 1 && slices.ContainsFunc(paid, func(p payment) bool { return p.amount != paid[0].amount }),
			"two requests took effect under one key")
		if s.row.payout {
			s.checkPayout(d, rec)
		}
		switch rec.State {
		case store.StateCompleted:
			bad(!slices.ContainsFunc(paid, func(p payment) bool { return p.id == s.result(rec).ID }),
				"completed with a result that is not its effect's: "+s.result(rec).ID)
			bad(!s.row.call && len(s.repliesOf(d.key)) != 1, "completed, and did not send its one reply")
		case store.StateFailed:
			bad(len(paid) > 0, "failed after an effect")
		case store.StateUnknown, store.StateRetryable:
			// If the queue's deliveries ran out first, the record is listed once it has waited too long for a retry.
			listedLater := rec.State == store.StateRetryable && !rec.Attention.At.IsZero() &&
				s.ranOutOfDeliveries(d.key)
			bad(!listed[d.key] && (last || !listedLater), "open, and on nobody's list")
			// An operator decides.
			forgotten := s.row.kind == fakebank.ForgetsKeys && rec.ReasonCode == store.ReasonKeyExpired
			bad(last && s.row.ends() && !d.declines() && !forgotten, "never finished")
		case store.StateInProgress:
			bad(last || !s.stranded(rec), "lost")
		default: // Its deliveries ran out before any worker could claim it.
			bad(last || len(paid) > 0 || !s.ranOutOfDeliveries(d.key), "lost")
		}
	}
}

// listed are the operations on the attention list.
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

// again sends each request once more, and another one under its key: the first is replayed from the record, the second
// rejected.
func (s *simulation) again(all []demand) {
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
			o.amount = paid[0].amount // the rival may have been first
		}
		third := o
		third.amount += 5000
		was[d.key] = before{s.ran(d.key), len(s.payments(d.key)), rejected(third), s.record(d.key).State}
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
		if w.state == store.StateCompleted && (s.ran(d.key) != w.runs || len(s.payments(d.key)) != w.paid) {
			s.complain(d.key, "ran again for a duplicate although it was completed")
		}
		if rejected(third) == w.rejected {
			s.complain(d.key, "another request under its key was not rejected")
		}
	}
}
