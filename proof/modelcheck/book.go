package modelcheck

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A Step is [rules.Rules.Step], or a faulty variant that the search must catch.
type Step func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision

// A book numbers the shapes of records and caches Step's decisions about them. Step is pure, so one call per case is
// enough. That makes millions of states cheap.
type book struct {
	step   Step
	rules  rules.Rules
	claim  rules.Claim // of every worker
	events [progresses][verbs]rules.Event

	ids     map[shape]uint16
	shapes  []shape
	answers [][progresses][]answer
	laters  [][spans]uint16
	fates   []uint8 // see stranded
}

// An answer is a decision about a shape.
type answer struct {
	known   bool
	write   bool
	newKeys bool // the write changes the keys of all steps
	outcome rules.Outcome
	owner   party
	next    uint16
	broken  Promise
}

// A party says who owns the record after a write.
type party uint8

const (
	unchanged party = iota
	callers
	nobodys
)

const nobody = "nobody" // the token that an operator's decision leaves

// A skew is how far the caller's clock is ahead.
type skew uint8

const (
	right  skew = iota
	fast        // by the margin
	broken      // by far more
	skews
)

func (s skew) ahead() time.Duration { return [skews]time.Duration{0, margin, 4 * tick}[s] }

func newBook(step Step, r rules.Rules, claim rules.Claim) *book {
	claim.Owner, claim.Fingerprint, claim.Source = mine, request, queue
	b := &book{step: step, rules: r, claim: claim, ids: map[shape]uint16{}}
	b.number(shape{}.plain())
	return b
}

// absent is the id of the missing record.
const absent = 0

func (b *book) number(s shape) uint16 {
	if b.rules.DownstreamMemory == 0 {
		s.first = unset // no rule looks at it
		s = s.plain()
	}
	id, ok := b.ids[s]
	if !ok {
		if len(b.shapes) > 1<<16-1 {
			panic("modelcheck: too many shapes of records; bound what counts up")
		}
		id = uint16(len(b.shapes)) //nolint:gosec // see above
		b.ids[s] = id
		b.shapes = append(b.shapes, s)
		b.answers = append(b.answers, [progresses][]answer{})
		b.laters = append(b.laters, [spans]uint16{})
		b.fates = append(b.fates, 0)
	}
	return id
}

// ask returns Step's decision. owns says whether the caller owns the record.
func (b *book) ask(id uint16, v verb, owns bool, s skew) answer {
	return b.askAt(progress{}, id, v, owns, s)
}

// askAt is ask for a worker that has come so far with its steps.
func (b *book) askAt(p progress, id uint16, v verb, owns bool, s skew) answer {
	page := b.answers[id][p.code()]
	if page == nil {
		page = make([]answer, int(verbs)*int(skews)*2)
		b.answers[id][p.code()] = page
	}
	at := (int(v)*int(skews) + int(s)) * 2
	if owns {
		at++
	}
	if !page[at].known {
		page[at] = b.decide(id, occasion{v, p, b.event(v, p), owns, s})
	}
	return page[at]
}

// An occasion is an event, and who causes it.
type occasion struct {
	verb     verb
	progress progress
	event    rules.Event
	owns     bool
	clock    skew
}

func (b *book) decide(id uint16, o occasion) answer {
	owner := theirs
	if o.owns {
		owner = mine
	}
	rec := b.shapes[id].record(owner)
	d := b.step(b.rules, rec, o.event, now().Add(o.clock.ahead()))
	a := answer{known: true, write: d.Write, outcome: d.Outcome, next: id, broken: b.brokenBy(rec, o, d)}
	if !d.Write {
		return a
	}
	a.next, a.newKeys = b.number(shapeOf(*d.Next)), d.Next.KeyEpoch > rec.KeyEpoch
	switch {
	case d.Next.Owner == nobody:
		a.owner = nobodys
	case d.Next.Owner == mine && !o.owns:
		a.owner = callers
	}
	return a
}

// A span is how much time passes at once.
type span uint8

const (
	aTick span = iota
	aDay
	aWindow
	spans
)

func (s span) length() time.Duration { return [spans]time.Duration{tick, day, window}[s] }

func (b *book) later(id uint16, s span) uint16 {
	if id == absent {
		return id
	}
	if b.laters[id][s] == 0 {
		next := b.number(b.shapes[id].later(s.length()))
		b.laters[id][s] = next
	}
	return b.laters[id][s]
}

// mayAsk reports whether a reconciler with clock s may ask the provider about the record.
func (b *book) mayAsk(id uint16, s skew) bool {
	return !now().Add(s.ahead()).Before(b.shapes[id].record(theirs).AskFrom(askAfter))
}
