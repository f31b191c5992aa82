package reconcile

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// look does with one record what is to be done now, and says when to look again. When ctx has ended nothing is begun; begun is for
// what has.
func (r *Runner) look(ctx, begun context.Context, key dedupe.Key, known next) next {
	if r.open.has(key) { // a take would count, and leave one more goroutine behind with the same question
		return r.soon()
	}
	rec, err := r.ledger.Load(ctx, key)
	switch {
	case err != nil:
		return r.failed(ctx, key, dedupe.StateAbsent, err)
	case rec.Undispatched():
		if r.rest.has(unsent(rec)) {
			return next{}
		}
		return r.dispatch(begun, rec, known.unsent, r.cfg.AskTimeout)
	case rec.State == dedupe.StateUnknown:
		r.rest.add(unknown(rec))
	}
	from, what := r.due(rec)
	switch {
	case what == leave:
		r.leave(rec)
		return next{}
	case r.ledger.Now().Before(from):
		return next{at: local(r.ledger, from), stage: rec.AttentionAt}
	case what == giveUp:
		r.givenUp(begun, rec)
		return next{}
	case ctx.Err() != nil:
		return next{}
	case len(r.asking) == cap(r.asking): // before the take, which would count as a question
		r.tell(begun, Event{Kind: KindStillUnknown, Key: key, State: rec.State, Questions: rec.Questions, Err: errAllHung})
		return r.soon()
	}
	return r.settle(begun, rec)
}

// local is a record's time on this machine's clock, which timers go by.
func local(l *dedupe.Ledger, at time.Time) time.Time { return time.Now().Add(at.Sub(l.Now())) }

func (r *Runner) soon() next { return next{at: time.Now().Add(r.cfg.Backoff)} }

// now looks again at once.
func now() next { return next{at: time.Now()} }

// duty is what there is to be done about a record.
type duty uint8

const (
	leave  duty = iota // nothing, as it is
	take               // a take, by which it is asked about, or put on the list
	giveUp             // the last question is over: it is left to people
)

// due says what is to be done about a record as it is, and from when on.
func (r *Runner) due(rec dedupe.Record) (from time.Time, what duty) {
	margin := r.ledger.Rules().SkewMargin
	what = take
	switch rec.State {
	case dedupe.StateUnknown:
		from = r.AskFrom(rec)
		if rec.Questions >= r.cfg.GiveUp {
			what = giveUp
		}
	case dedupe.StateInProgress:
		from = r.settled(rec) // and never before its lease is over, since AskAfter exceeds the margin
	case dedupe.StateReleased:
		if rec.NeedsAttention != 0 || rec.AttentionAt.IsZero() {
			return time.Time{}, leave
		}
		from = rec.AttentionAt.Add(margin)
	case dedupe.StateAbsent, dedupe.StateCompleted, dedupe.StateFailed:
		return time.Time{}, leave
	}
	return from.Add(time.Millisecond), what // the rules ask for "after", and times are kept to the millisecond
}

// leave keeps what stays on the list for people from being read at each pass.
func (r *Runner) leave(rec dedupe.Record) {
	if rec.NeedsAttention != 0 {
		r.rest.add(listed(rec))
	}
}

// givenUp leaves to people what was asked about for the last time, and says so once: whoever asked may have died, or been stopped, before it could.
func (r *Runner) givenUp(ctx context.Context, rec dedupe.Record) {
	r.leave(rec)
	if r.told.add(asked(rec)) {
		r.tell(ctx, Event{Kind: KindGivenUp, Key: rec.Key, State: rec.State, Questions: rec.Questions})
	}
}

func (r *Runner) settled(rec dedupe.Record) time.Time { return rec.AskFrom(r.cfg.AskAfter) }

// AskFrom is the earliest time of the next question about a record whose outcome is unknown: when the settle time has passed, and the
// lease of whoever asked last. It is a time of records: compare it with [dedupe.Ledger.Now]. Whether the record is asked about at all, after
// [Config].GiveUp questions, is not looked at.
func (r *Runner) AskFrom(rec dedupe.Record) time.Time {
	from := r.settled(rec)
	if rec.TakenBy != "" {
		if again := rec.TakenUntil.Add(r.ledger.Rules().SkewMargin); again.After(from) {
			return again
		}
	}
	return from
}

// failed is a store that did not answer: what was to be written may have landed, and the next look tells.
func (r *Runner) failed(ctx context.Context, key dedupe.Key, state dedupe.State, err error) next {
	if ctx.Err() != nil { // not the store's fault
		return next{}
	}
	r.tell(ctx, Event{Kind: KindError, Key: key, State: state, Err: err})
	return r.soon()
}
