package operator

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A comparer is one run of [Client.Compare]. It sees each record once, in any order.
//
// A line's key outranks its id. Two providers may use the same id, and a wrong finder may store another payment's.
// So a step is judged during the scan only if no later record can change the verdict. Other steps wait for the end.
type comparer struct {
	Statement

	now      time.Time
	skew     time.Duration
	bookings *bookings
	found    Comparison

	waiting  []*effect
	vague    []*vagueRecord
	unbooked []unbookedStep
	names    map[string]bool // of the operation's steps, without rounds
	booked   map[string]bool // the steps that a line belongs to, without the ids of rounds

	// keysAhead says for each file how many more steps were found by a key than only by an id.
	keysAhead map[string]int

	// The earliest end and the latest beginning of an agreed step. The statement's period reaches at least that far.
	firstEnd, lastBegin time.Time
}

// A belief is what a record says about a step.
type belief uint8

const (
	noEffect belief = iota
	undecided
	vouchedFor // A person has completed or imported the operation, and it has no steps.
	tookEffect
)

// An effect is one step of one record, with its lines.
type effect struct {
	key          store.Key
	step, id     string
	belief       belief
	begun, ended time.Time // Every request of the step lies between them.
	lines        []int32
}

// A vagueRecord may have had steps or keys that it no longer shows. Its lines are searched for after the scan.
type vagueRecord struct {
	key      store.Key
	most     counters
	unmarked belief    // about a step without a mark
	effects  []*effect // of its marks
}

func newComparer(s Statement, now time.Time, skew time.Duration) *comparer {
	c := &comparer{
		Statement: s, now: now, skew: skew, bookings: newBookings(s.Lines),
		found: Comparison{Elsewhere: map[Scope]int{}},
		names: map[string]bool{s.Operation: true}, booked: map[string]bool{}, keysAhead: map[string]int{},
	}
	for _, step := range s.Steps {
		c.names[step] = true
	}
	return c
}

func (c *comparer) noteUnreadable(id string, _ error) {
	key, err := store.ParseStoreID(id)
	if id == "" || err == nil && c.Has(key) { // Other programs may share the table. A lost key may be of any scope.
		c.found.Differences = append(c.found.Differences, Difference{Kind: Unreadable, Key: key})
	}
}

func (c *comparer) add(rec *store.Record) {
	if !c.Has(rec.Key) {
		c.addElsewhere(rec)
		return
	}
	c.found.Records++
	if rec.Imported {
		c.found.Imported++
	}
	var effects []*effect
	for _, mark := range rec.Steps {
		effects = append(effects, c.effectOf(rec, mark))
	}
	// A failed attempt drops the mark of a step without effect, and the retry of a failure drops all marks.
	if rec.State != store.StateCompleted || len(rec.Steps) == 0 || rec.Downstream.KeyEpoch > 0 {
		most := counters{generation: rec.Downstream.VoidGeneration, keyEpoch: rec.Downstream.KeyEpoch}
		c.vague = append(c.vague, &vagueRecord{rec.Key, most, beliefWithoutMark(rec), effects})
		return
	}
	for _, e := range effects {
		c.judgeOrKeep(e)
	}
}

// addElsewhere explains the lines of another operation or tenant, because one account often serves them all.
func (c *comparer) addElsewhere(rec *store.Record) {
	marks := rec.Steps
	if len(marks) == 0 {
		marks = []store.Step{{Name: rec.Key.Operation}} // A Call may run without a mark.
	}
	scope := Scope{Operation: rec.Key.Operation}
	if scope.Operation == c.Operation {
		scope.Tenant = rec.Key.Tenant
	}
	for _, mark := range marks {
		if lines := c.bookings.takeKeys(rec.Key, mark.Name, countersOf(rec, mark), keySearch{}); len(lines) > 0 {
			c.found.Elsewhere[scope] += len(lines)
		}
	}
}

func countersOf(rec *store.Record, mark store.Step) counters {
	return counters{generation: rec.Downstream.VoidGeneration, keyEpoch: rec.Downstream.KeyEpoch, stepEpoch: mark.Epoch}
}

func (c *comparer) effectOf(rec *store.Record, mark store.Step) *effect {
	if !strings.Contains(mark.Name, rules.RoundSeparator) {
		c.names[mark.Name] = true
	}
	e := &effect{key: rec.Key, step: mark.Name, begun: mark.StartedAt, ended: rec.EndedAt}
	if e.ended.IsZero() {
		e.ended = rec.AskFrom(0)
	}
	e.lines = c.bookings.takeKeys(rec.Key, mark.Name, countersOf(rec, mark), keySearch{})
	switch mark.State {
	case store.StepCompleted:
		e.belief = tookEffect
		e.id = mark.ProviderID
	case store.StepStarted, store.StepInDoubt:
		e.belief = undecided
	case store.StepNotStarted:
		e.belief = beliefWithoutMark(rec)
	case store.StepDeclined:
		e.belief = noEffect
	}
	return e
}

// beliefWithoutMark allows for the first step of some recoveries, which begins without a write.
func beliefWithoutMark(rec *store.Record) belief {
	switch {
	case rec.State == store.StateInProgress, rec.State == store.StateUnknown, rec.MayHaveEffect():
		return undecided
	case rec.State == store.StateCompleted && len(rec.Steps) == 0:
		return vouchedFor
	}
	return noEffect
}

// judgeOrKeep keeps a step only if it must, because a store holds millions.
func (c *comparer) judgeOrKeep(e *effect) {
	sameID := c.linesWithID(e)
	if slices.ContainsFunc(sameID, func(i int32) bool { return c.bookings.keyed[i] }) {
		c.waiting = append(c.waiting, e) // That line's key may belong to a record that comes later.
		return
	}
	c.judge(e)
}

func (c *comparer) linesWithID(e *effect) []int32 {
	if len(c.Steps) > 0 && !covers(c.Steps, e.step) {
		return nil
	}
	return c.bookings.withID(e.id)
}

func (c *comparer) judge(e *effect) {
	lines := c.bookings.distinct(c.bookings.take(e.lines, c.linesWithID(e)))
	if len(lines) == 0 {
		c.noteUnbooked(e)
		return
	}
	c.booked[withoutRound(e.step)] = true
	if len(e.lines) > 0 {
		c.keysAhead[lines[0].File]++
	} else {
		c.keysAhead[lines[0].File]--
	}
	otherID := e.id != "" && lines[0].ID != "" && plainID(e.id) != plainID(lines[0].ID)
	switch {
	case len(lines) > 1, otherID: // With another id, the second booking is in an earlier or later statement.
		c.report(Twice, e, lines)
	case e.belief == noEffect:
		c.report(Denied, e, lines)
	case e.belief == undecided:
		c.found.Open++
	default:
		c.agree(e)
	}
}

func (c *comparer) report(kind Kind, e *effect, lines []Line) {
	d := Difference{Kind: kind, Key: e.key, Step: e.step, Lines: lines, RecordedID: e.id}
	c.found.Differences = append(c.found.Differences, d)
}

func (c *comparer) agree(e *effect) {
	c.found.Agreed++
	if e.belief != tookEffect {
		return // Nobody knows when it happened.
	}
	if c.firstEnd.IsZero() || e.ended.Before(c.firstEnd) {
		c.firstEnd = e.ended
	}
	if e.begun.After(c.lastBegin) {
		c.lastBegin = e.begun
	}
}

func (c *comparer) finish() Comparison {
	names := slices.Sorted(maps.Keys(c.names))
	for _, keys := range keySearches() {
		for i := 0; i < len(c.vague) && c.bookings.keyedLeft > 0; i++ {
			c.search(c.vague[i], names, keys)
		}
	}
	for _, v := range c.vague {
		c.waiting = append(c.waiting, v.effects...)
	}
	for _, e := range c.waiting {
		c.judge(e)
	}
	c.reportMissing()

	unexplained, foreign := c.bookings.rest(c.showsKeys)
	c.found.Differences = append(c.found.Differences, unexplained...)
	c.found.Foreign = foreign
	c.found.Repeats = c.bookings.repeats
	sortDifferences(c.found.Differences)
	return c.found
}

// showsKeys goes by the majority, because a payment by hand has only an id in any file.
func (c *comparer) showsKeys(file string) bool {
	return c.bookings.anyKeyed && c.keysAhead[file] >= 0
}

// search tries the keys that a record does not show: those of the other records' steps, and those of a lost record.
func (c *comparer) search(v *vagueRecord, names []string, keys keySearch) {
	for _, e := range v.effects {
		e.lines = append(e.lines, c.bookings.takeKeys(v.key, e.step, v.most, keys)...)
	}
	for _, step := range names {
		if slices.ContainsFunc(v.effects, func(e *effect) bool { return e.step == step }) {
			continue
		}
		if lines := c.bookings.takeKeys(v.key, step, v.most, keys); len(lines) > 0 {
			v.effects = append(v.effects, &effect{key: v.key, step: step, belief: v.unmarked, lines: lines})
		}
	}
}

func covers(steps []string, step string) bool {
	return slices.Contains(steps, step) || slices.Contains(steps, withoutRound(step))
}

func withoutRound(step string) string {
	name, _, _ := strings.Cut(step, rules.RoundSeparator)
	return name
}

// sortDifferences leaves the lines without a record in the statement's order.
func sortDifferences(all []Difference) {
	gravestFirst := []Kind{Twice, Denied, Missing, NoRecord, Unreadable}
	slices.SortStableFunc(all, func(a, b Difference) int {
		return cmp.Or(slices.Index(gravestFirst, a.Kind)-slices.Index(gravestFirst, b.Kind),
			cmp.Compare(a.Key.Tenant, b.Key.Tenant), cmp.Compare(a.Key.ID, b.Key.ID), cmp.Compare(a.Step, b.Step))
	})
}

// An unbookedStep took effect and has no line. Whether it is missing depends on the statement's steps and period, and
// only the end of the scan shows their defaults. A day's statement leaves a month of such steps, so they are packed.
type unbookedStep struct {
	begun, ended int64  // in Unix milliseconds
	text         string // tenant, key, step and id
}

// packed stands between the parts of a text. Of those parts, only the last can contain it.
const packed = "\x00"

// noteUnbooked keeps a step without a line, unless the statement's own settings say that it needs none.
func (c *comparer) noteUnbooked(e *effect) {
	otherStep := len(c.Steps) > 0 && !covers(c.Steps, e.step)
	otherPeriod := e.begun.Before(c.From) || !c.To.IsZero() && e.ended.After(c.To)
	if e.belief != tookEffect || otherStep || otherPeriod {
		return
	}
	text := strings.Join([]string{e.key.Tenant, e.key.ID, e.step, e.id}, packed)
	c.unbooked = append(c.unbooked, unbookedStep{e.begun.UnixMilli(), e.ended.UnixMilli(), text})
}

func (c *comparer) reportMissing() {
	from, to := c.surePeriod()
	for _, u := range c.unbooked {
		if u.begun < from.UnixMilli() {
			continue
		}
		parts := strings.SplitN(u.text, packed, 4)
		key := store.Key{Tenant: parts[0], Operation: c.Operation, ID: parts[1]}
		e := effect{key: key, step: parts[2], id: parts[3]}
		expected := len(c.Steps) > 0 || len(c.booked) == 0 || c.booked[withoutRound(e.step)]
		if expected && u.ended >= to.UnixMilli() {
			c.found.Unchecked++
		} else if expected {
			c.report(Missing, &e, nil)
		}
	}
	c.found.From = from
	c.found.To = to
	c.found.Steps = c.Steps
	if len(c.Steps) == 0 {
		c.found.Steps = slices.Sorted(maps.Keys(c.booked))
	}
}

// surePeriod returns the period whose requests must all be in the statement, by the workers' clocks.
func (c *comparer) surePeriod() (from, to time.Time) {
	from, to = c.From, c.To
	if from.IsZero() && !c.firstEnd.IsZero() {
		from = c.firstEnd.Add(c.MaxLatency) // The first line may be the late booking of an earlier period's request.
	}
	if to.IsZero() {
		to = c.lastBegin
	}
	if from.IsZero() || to.IsZero() {
		return time.Time{}, time.Time{}
	}
	if to.After(c.now) {
		to = c.now
	}
	from = from.Add(c.skew)
	to = to.Add(-c.MaxLatency - c.skew)
	if !from.Before(to) {
		return time.Time{}, time.Time{}
	}
	return from, to
}
