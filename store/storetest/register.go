package storetest

import (
	"errors"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

// registerRules are those of a compare-and-swap register.
func registerRules() []storeRule {
	return []storeRule{
		{"absent", "Load returns the record, or the zero Record and nil if nothing is stored.", absent},
		{
			"write",
			"If the stored record meets expect, Swap writes all of next, atomically and durably, and returns nil.",
			write,
		},
		{
			"conflict writes nothing",
			"If expect is not met, Swap writes nothing and returns the stored record with ErrConflict.",
			conflictWrites,
		},
		{
			"conflict shows what is stored",
			"A refused Swap returns the whole stored record, or the zero Record if there is none.",
			conflictShows,
		},
		{"revision", "AtRevision expects the stored record to have exactly this revision.", revision},
		{
			"own write",
			"A retry that conflicts with its own first try is an ordinary conflict: " +
				"it shows its own revision.",
			ownWrite,
		},
		{
			"former revision",
			"Swap refuses a stale revision, even if the record is otherwise unchanged.",
			formerRevision,
		},
	}
}

func absent(p *probe) {
	for _, h := range p.handles(2) {
		key := newKey()
		h.stored("nothing was written", key, store.Record{})
		h.stored("nothing was written, second look", key, store.Record{})
	}
}

func write(p *probe) {
	h := p.open()
	first := completed(newKey(), noon())
	h.swap(store.AbsentAt(noon()), first)
	h.stored("swap on absent", first.Key, first)
	second := next(first)
	h.swap(store.AtRevision(first.Revision), second)
	h.stored("swap at a revision", first.Key, second)
	p.open().stored("read through a handle that was opened later", first.Key, second)
}

// refusals returns every kind of expectation that stored does not meet.
func refusals(stored store.Record) map[string]store.Expect {
	all := map[string]store.Expect{"another revision": store.AtRevision(newRevision())}
	switch {
	case stored.State == store.StateAbsent:
	case stored.ExpiresAt.IsZero():
		all["absence, where a record never expires"] = store.AbsentAt(noon().AddDate(100, 0, 0))
	default:
		all["absence, where a record has not expired"] = store.AbsentAt(stored.ExpiresAt.Add(-time.Second))
	}
	return all
}

func conflictWrites(p *probe) {
	eachConflict(p, func(h handle, what string, expect store.Expect, rec, stored store.Record) {
		_, _ = h.Swap(p.ctx, rec.Key, expect, rec) // the next rule checks the result
		h.stored(what, rec.Key, stored)
	})
}

func conflictShows(p *probe) {
	eachConflict(p, handle.conflict)
}

// eachConflict provokes every kind of refusal against every kind of stored record.
func eachConflict(p *probe, check func(h handle, what string, expect store.Expect, rec, stored store.Record)) {
	hs := p.handles(2)
	for _, key := range []store.Key{newKey(), newKey(), newKey()} {
		check(hs[0], "nothing is stored, a revision is expected",
			store.AtRevision(newRevision()), claimed(key), store.Record{})
	}
	large := completed(newKey(), noon())
	large.Result.Body = noise(5000)
	for name, stored := range map[string]store.Record{
		"a claimed record":                   claimed(newKey()),
		"a completed record":                 completed(newKey(), noon()),
		"a record with a larger result":      large,
		"a record of an operation long over": completed(newKey(), noon().AddDate(-90, 0, 0)),
	} {
		hs[0].swap(store.AbsentAt(noon().AddDate(-200, 0, 0)), stored)
		for what, expect := range refusals(stored) {
			what = name + " is stored; expected is " + what
			check(hs[0], what, expect, next(stored), stored)
			check(hs[1], what+", of another handle", expect, next(stored), stored)
		}
	}
}

func revision(p *probe) {
	h := p.open()
	stored := claimed(newKey())
	stored.Revision = "Revision-" + newRevision() + "-aBc"
	h.swap(store.AbsentAt(noon()), stored)
	r := stored.Revision
	for what, other := range map[string]string{
		"in lower case": strings.ToLower(r), "in upper case": strings.ToUpper(r),
		"without its end": r[:len(r)-1], "its end": r[1:], "longer": r + "c",
		"with a blank": r + " ", "with a blank before": " " + r, "a pattern": "Revision-%",
		"another pattern": "Revision-*", "the owner's token": stored.Lease.Owner,
		"its fingerprint": stored.Fingerprint,
	} {
		h.conflict("the revision "+what, store.AtRevision(other), next(stored), stored)
	}
	h.stored("after all of these", stored.Key, stored)
	h.swap(store.AtRevision(r), next(stored))
}

func ownWrite(p *probe) {
	hs := p.handles(2)
	for _, size := range []int{10, 5000} {
		first := completed(newKey(), noon())
		first.Result.Body = noise(size)
		hs[0].swap(store.AbsentAt(noon().Add(-time.Hour)), first)
		hs[0].conflict("a claim is repeated", store.AbsentAt(noon().Add(-time.Hour)), first, first)
		hs[1].conflict("a claim is repeated by another handle", store.AbsentAt(noon().Add(-time.Hour)), first, first)

		second := completed(first.Key, noon())
		second.Result.Body = noise(size)
		hs[0].swap(store.AtRevision(first.Revision), second)
		hs[0].conflict("a write at a revision is repeated", store.AtRevision(first.Revision), second, second)
		hs[1].conflict("a write at a revision is repeated by another handle",
			store.AtRevision(first.Revision), second, second)
		hs[1].stored("after the repeats", first.Key, second)
	}
}

func formerRevision(p *probe) {
	hs := p.handles(2)
	first := completed(newKey(), noon())
	hs[0].swap(store.AbsentAt(noon()), first)
	second := first.Clone()
	second.Revision = newRevision()
	hs[1].swap(store.AtRevision(first.Revision), second)
	hs[0].conflict("its successor differs by the revision alone",
		store.AtRevision(first.Revision), next(first), second)
	third := first.Clone()
	third.Revision = newRevision()
	hs[1].swap(store.AbsentAt(noon()), third) // the second one has expired
	hs[0].conflict("replaced as expired", store.AtRevision(first.Revision), next(first), third)
	hs[0].conflict("replaced as expired, the one between", store.AtRevision(second.Revision), next(first), third)
	hs[0].stored("at the end", first.Key, third)
}

func expiryRules() []storeRule {
	return []storeRule{
		{
			"expiry",
			"AbsentAt expects that the record stored has an ExpiresAt that is set and is not after t. " +
				"t is cut to the whole second.",
			expiry,
		},
		{"no expiry", "A record without ExpiresAt is never replaced by AbsentAt, whatever its time is.", noExpiry},
		{"no clock", "A store reads no clock: only the time in expect decides what has expired.", noClock},
		{
			"expired is shown",
			"An expired record is still returned by Load and by a conflict until it is replaced or deleted.",
			expiredIsShown,
		},
	}
}

func expiry(p *probe) {
	h := p.open()
	for what, c := range map[string]struct {
		at      time.Duration // relative to the expiry
		expired bool
	}{
		"a day before":             {-24 * time.Hour, false},
		"a second before":          {-time.Second, false},
		"a millisecond before":     {-time.Millisecond, false},
		"at the second":            {0, true},
		"a millisecond after":      {time.Millisecond, true},
		"at the end of its second": {time.Second - time.Millisecond, true},
		"a second after":           {time.Second, true},
		"ten years after":          {87600 * time.Hour, true},
	} {
		// At the second time, the number of seconds since 1970 gains a digit.
		for _, expires := range []time.Time{noon(), time.Date(2001, 9, 9, 1, 46, 40, 0, time.UTC)} {
			stored := completed(newKey(), expires)
			h.swap(store.AbsentAt(expires), stored)
			rec, expect := next(stored), store.AbsentAt(expires.Add(c.at))
			if !c.expired {
				h.conflict(what, expect, rec, stored)
				h.stored(what, rec.Key, stored)
				continue
			}
			if current, err := h.Swap(p.ctx, rec.Key, expect, rec); err != nil {
				p.errorf("%s it expires (%s): Swap expecting %s: got error %v and revision %q, want it replaced",
					what, expires.Format(time.RFC3339), expectation(expect), err, current.Revision)
				continue
			}
			h.stored(what, rec.Key, rec)
		}
	}
}

func noExpiry(p *probe) {
	h := p.open()
	for state := store.StateInProgress; state <= store.StateTerminated; state++ {
		stored := claimed(newKey())
		stored.State = state
		h.swap(store.AbsentAt(noon()), stored)
		for _, at := range []time.Time{time.Unix(1, 0), noon(), noon().AddDate(1000, 0, 0)} {
			h.conflict(state.String()+" without expiry", store.AbsentAt(at), next(stored), stored)
		}
		h.stored(state.String()+" without expiry", stored.Key, stored)
	}
}

func noClock(p *probe) {
	h := p.open()
	past, future := completed(newKey(), longAgo()), completed(newKey(), noon())
	h.swap(store.AbsentAt(longAgo()), past)
	h.conflict("long expired by any clock, but not at the time given",
		store.AbsentAt(longAgo().Add(-time.Second)), next(past), past)
	h.swap(store.AbsentAt(noon()), future)
	replaced := next(future)
	h.swap(store.AbsentAt(noon()), replaced) // expired only at the given time
	h.stored("expired at the time given", future.Key, replaced)
}

// longAgo returns an expiry that DynamoDB's TTL ignores, because it is more than five years old.
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/time-to-live-ttl-before-you-start.html
func longAgo() time.Time { return time.Date(2011, 3, 4, 5, 6, 7, 0, time.UTC) }

// A store may delete expired records, but is unlikely to do so before every read.
func expiredIsShown(p *probe) {
	h := p.open()
	const tries = 3
	for i := range tries {
		q := &probe{ctx: p.ctx, rig: p.rig}
		stored := completed(newKey(), longAgo())
		h.swap(store.AbsentAt(longAgo()), stored)
		handle{h.Store, q}.conflict("of an expired record", store.AtRevision(newRevision()), next(stored), stored)
		if d := diff(h.load(stored.Key), stored); d != "" {
			q.errorf("Load of an expired record: %s", d)
		}
		found := q.problems()
		if len(found) == 0 {
			return
		}
		if i == tries-1 {
			for _, problem := range found {
				p.errorf("%s", problem)
			}
		}
	}
}

func schemaRules() []storeRule {
	return []storeRule{
		{
			"newer schema is not read",
			"A record of a newer SchemaVersion is returned as an error wrapping ErrNewerSchema.",
			newerIsNotRead,
		},
		{
			"newer schema is not overwritten",
			"A record of a newer SchemaVersion is never overwritten, expired or not.",
			newerStays,
		},
	}
}

// newer stores a record with a later schema. Swap must write its record whatever the schema is.
func (h handle) newer() store.Record {
	rec := completed(newKey(), noon())
	rec.Schema = store.SchemaVersion + 1
	h.swap(store.AbsentAt(noon()), rec)
	return rec
}

func wantNewer(p *probe, what string, rec store.Record, err error) {
	if !errors.Is(err, store.ErrNewerSchema) || errors.Is(err, store.ErrConflict) {
		p.errorf("%s: got error %v, want one that wraps ErrNewerSchema and is not a conflict", what, err)
	}
	if d := diff(rec, store.Record{}); d != "" {
		p.errorf("%s: %s: a record with a newer schema must not be returned", what, d)
	}
}

// attempts are swaps that would replace the record if its schema were not newer, and one that would not.
func attempts(newer store.Record) map[string]store.Expect {
	return map[string]store.Expect{
		"its revision":                   store.AtRevision(newer.Revision),
		"absence, where it has expired":  store.AbsentAt(newer.ExpiresAt.AddDate(1, 0, 0)),
		"another revision":               store.AtRevision(newRevision()),
		"absence, where it still counts": store.AbsentAt(longAgo()),
	}
}

// readsThisSchema catches a store that passes both schema rules because it can read nothing.
func (h handle) readsThisSchema() {
	rec := completed(newKey(), noon())
	h.swap(store.AbsentAt(noon()), rec)
	h.stored("a record of this schema", rec.Key, rec)
}

func newerIsNotRead(p *probe) {
	h := p.open()
	h.readsThisSchema()
	newer := h.newer()
	rec, err := h.Load(p.ctx, newer.Key)
	wantNewer(p, "Load", rec, err)
	for what, expect := range attempts(newer) {
		newer = h.newer()
		rec, err := h.Swap(p.ctx, newer.Key, expect, next(newer))
		if errors.Is(err, store.ErrConflict) || err == nil {
			wantNewer(p, "Swap expecting "+what, rec, err)
			continue
		}
		wantNewer(p, "Swap expecting "+what, store.Record{}, err)
	}
}

func newerStays(p *probe) {
	h := p.open()
	h.readsThisSchema()
	seen, failure := false, error(nil)
	for what := range attempts(store.Record{}) {
		newer := h.newer()
		expect := attempts(newer)[what]
		_, _ = h.Swap(p.ctx, newer.Key, expect, next(newer))
		// The newer record cannot be read. So a successful Load proves that it was overwritten.
		rec, err := h.Load(p.ctx, newer.Key)
		if seen = seen || err == nil || errors.Is(err, store.ErrNewerSchema); !seen {
			failure = err
		}
		if err == nil && rec.Schema <= store.SchemaVersion {
			p.errorf("Swap expecting %s: the newer record is gone; stored is revision %q of schema %d",
				what, rec.Revision, rec.Schema)
		}
	}
	if !seen {
		p.errorf("cannot check whether the newer record is still there: "+
			"got error %v, want one that wraps ErrNewerSchema", failure)
	}
}
