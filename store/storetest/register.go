package storetest

import (
	"errors"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

// compareAndSwapRules returns the conformance tests for a store's Load and CompareAndSwap. The conditional write is all
// that prevents two workers from claiming the same key. The tests simulate multiple workers by opening several handles,
// which are independent clients of the same data.
func compareAndSwapRules() []storeRule {
	return []storeRule{
		{"absent", "Load returns the record, or the zero Record and nil if nothing is stored.", testLoadAbsent},
		{
			"write",
			"If the stored record meets expect, CompareAndSwap writes all of next, atomically and durably, " +
				"and returns nil.",
			testWrite,
		},
		{
			"conflict writes nothing",
			"If expect is not met, CompareAndSwap writes nothing and returns the stored record with ErrConflict.",
			testConflictWritesNothing,
		},
		{
			"conflict shows what is stored",
			"A rejected CompareAndSwap returns the whole stored record, or the zero Record if there is none.",
			testConflictReturnsStored,
		},
		{"revision", "AtRevision expects the stored record to have exactly this revision.", testSwapAtRevision},
		{
			"own write",
			"A retry that conflicts with its own first attempt is an ordinary conflict: " +
				"it returns the revision that the first attempt wrote.",
			testConflictWithOwnWrite,
		},
		{
			"former revision",
			"CompareAndSwap rejects a stale revision, even if the record is otherwise unchanged.",
			testStaleRevision,
		},
	}
}

func testLoadAbsent(r *ruleTester) {
	for _, s := range r.openStoreHandles(2) {
		key := newKey()
		s.wantStored("nothing was written", key, store.Record{})
		s.wantStored("nothing was written, second read", key, store.Record{})
	}
}

func testWrite(r *ruleTester) {
	s := r.open()
	first := completedRecord(newKey(), fixedTime())
	s.mustSwap(store.AbsentAt(fixedTime()), first)
	s.wantStored("swap on a new key", first.Key, first)
	second := successorRecord(first)
	s.mustSwap(store.AtRevision(first.Revision), second)
	s.wantStored("swap at a revision", first.Key, second)
	r.open().wantStored("read through a handle that was opened later", first.Key, second)
}

// unmetPreconditions returns every kind of precondition that the stored record does not meet.
func unmetPreconditions(stored store.Record) map[string]store.Precondition {
	all := map[string]store.Precondition{"another revision": store.AtRevision(newRevision())}
	switch {
	case stored.State == store.StateAbsent:
	case stored.ExpiresAt.IsZero():
		all["absence, but the record never expires"] = store.AbsentAt(fixedTime().AddDate(100, 0, 0))
	default:
		all["absence, but the record has not expired"] = store.AbsentAt(stored.ExpiresAt.Add(-time.Second))
	}
	return all
}

func testConflictWritesNothing(r *ruleTester) {
	forEachConflictCase(r, func(s assertingStore, what string, expect store.Precondition, rec, stored store.Record) {
		_, _ = s.CompareAndSwap(r.ctx, rec.Key, expect, rec) // the next rule checks the result
		s.wantStored(what, rec.Key, stored)
	})
}

func testConflictReturnsStored(r *ruleTester) {
	forEachConflictCase(r, assertingStore.wantConflict)
}

// forEachConflictCase calls check for every kind of unmet precondition on every kind of stored record.
func forEachConflictCase(
	r *ruleTester, check func(s assertingStore, what string, expect store.Precondition, rec, stored store.Record),
) {
	stores := r.openStoreHandles(2)
	for _, key := range []store.Key{newKey(), newKey(), newKey()} {
		check(stores[0], "nothing is stored, a revision is expected",
			store.AtRevision(newRevision()), claimedRecord(key), store.Record{})
	}
	large := completedRecord(newKey(), fixedTime())
	large.Result.Body = randomBytes(5000)
	for name, stored := range map[string]store.Record{
		"a claimed record":               claimedRecord(newKey()),
		"a completed record":             completedRecord(newKey(), fixedTime()),
		"a record with a larger result":  large,
		"a record that expired long ago": completedRecord(newKey(), fixedTime().AddDate(-90, 0, 0)),
	} {
		stores[0].mustSwap(store.AbsentAt(fixedTime().AddDate(-200, 0, 0)), stored)
		for what, expect := range unmetPreconditions(stored) {
			what = name + " is stored; expecting " + what
			check(stores[0], what, expect, successorRecord(stored), stored)
			check(stores[1], what+", through another handle", expect, successorRecord(stored), stored)
		}
	}
}

func testSwapAtRevision(r *ruleTester) {
	s := r.open()
	stored := claimedRecord(newKey())
	stored.Revision = "Revision-" + newRevision() + "-aBc"
	s.mustSwap(store.AbsentAt(fixedTime()), stored)
	rev := stored.Revision
	for what, other := range map[string]string{
		"in lower case": strings.ToLower(rev), "in upper case": strings.ToUpper(rev),
		"without its last byte": rev[:len(rev)-1], "without its first byte": rev[1:], "with an extra byte": rev + "c",
		"with a trailing space": rev + " ", "with a leading space": " " + rev, "as a LIKE pattern": "Revision-%",
		"as a glob pattern": "Revision-*", "replaced by the owner token": stored.Lease.Owner,
		"replaced by the fingerprint": stored.Fingerprint,
	} {
		s.wantConflict("the revision "+what, store.AtRevision(other), successorRecord(stored), stored)
	}
	s.wantStored("after the rejected swaps", stored.Key, stored)
	s.mustSwap(store.AtRevision(rev), successorRecord(stored))
}

func testConflictWithOwnWrite(r *ruleTester) {
	stores := r.openStoreHandles(2)
	for _, size := range []int{10, 5000} {
		first := completedRecord(newKey(), fixedTime())
		first.Result.Body = randomBytes(size)
		stores[0].mustSwap(store.AbsentAt(fixedTime().Add(-time.Hour)), first)
		stores[0].wantConflict("a claim is repeated", store.AbsentAt(fixedTime().Add(-time.Hour)), first, first)
		stores[1].wantConflict("a claim is repeated by another handle",
			store.AbsentAt(fixedTime().Add(-time.Hour)), first, first)

		second := completedRecord(first.Key, fixedTime())
		second.Result.Body = randomBytes(size)
		stores[0].mustSwap(store.AtRevision(first.Revision), second)
		stores[0].wantConflict("a write at a revision is repeated", store.AtRevision(first.Revision), second, second)
		stores[1].wantConflict("a write at a revision is repeated by another handle",
			store.AtRevision(first.Revision), second, second)
		stores[1].wantStored("after the repeated writes", first.Key, second)
	}
}

func testStaleRevision(r *ruleTester) {
	stores := r.openStoreHandles(2)
	first := completedRecord(newKey(), fixedTime())
	stores[0].mustSwap(store.AbsentAt(fixedTime()), first)
	second := first.Clone()
	second.Revision = newRevision()
	stores[1].mustSwap(store.AtRevision(first.Revision), second)
	stores[0].wantConflict("the new record differs only in its revision",
		store.AtRevision(first.Revision), successorRecord(first), second)
	third := first.Clone()
	third.Revision = newRevision()
	stores[1].mustSwap(store.AbsentAt(fixedTime()), third) // the second record has expired
	stores[0].wantConflict("replaced after expiry", store.AtRevision(first.Revision), successorRecord(first), third)
	stores[0].wantConflict("replaced after expiry, expecting the second revision", store.AtRevision(second.Revision),
		successorRecord(first),
		third)
	stores[0].wantStored("at the end", first.Key, third)
}

// expiryRules returns the rules for when a new claim may replace an old record. Replacing a record too early would let
// a duplicate run the operation again.
func expiryRules() []storeRule {
	return []storeRule{
		{
			"expiry",
			"AbsentAt matches a stored record only if its ExpiresAt is set and is not after t. " +
				"t is truncated to whole seconds.",
			testExpiry,
		},
		{"no expiry", "A record without ExpiresAt is never replaced by AbsentAt, regardless of time.", testNoExpiry},
		{"no clock", "A store never reads the clock: only the time in expect determines expiry.", testIgnoresWallClock},
		{
			"expired is shown",
			"An expired record is still returned by Load and by a conflict until it is replaced or deleted.",
			testExpiredStillReturned,
		},
	}
}

func testExpiry(r *ruleTester) {
	s := r.open()
	for what, c := range map[string]struct {
		offset  time.Duration // relative to the expiry
		expired bool
	}{
		"a day before":             {-24 * time.Hour, false},
		"a second before":          {-time.Second, false},
		"a millisecond before":     {-time.Millisecond, false},
		"at the second":            {0, true},
		"a millisecond after":      {time.Millisecond, true},
		"at the end of the second": {time.Second - time.Millisecond, true},
		"a second after":           {time.Second, true},
		"ten years after":          {87600 * time.Hour, true},
	} {
		// The 2001 date is when Unix timestamps grew from nine digits to ten.
		for _, expires := range []time.Time{fixedTime(), time.Date(2001, 9, 9, 1, 46, 40, 0, time.UTC)} {
			stored := completedRecord(newKey(), expires)
			s.mustSwap(store.AbsentAt(expires), stored)
			rec, expect := successorRecord(stored), store.AbsentAt(expires.Add(c.offset))
			if !c.expired {
				s.wantConflict(what, expect, rec, stored)
				s.wantStored(what, rec.Key, stored)
				continue
			}
			if current, err := s.CompareAndSwap(r.ctx, rec.Key, expect, rec); err != nil {
				r.errorf("%s it expires (%s): CompareAndSwap expecting %s: got error %v and revision %q, "+
					"want it replaced",
					what, expires.Format(time.RFC3339), formatPrecondition(expect), err, current.Revision)
				continue
			}
			s.wantStored(what, rec.Key, rec)
		}
	}
}

func testNoExpiry(r *ruleTester) {
	s := r.open()
	for state := store.StateInProgress; state <= store.StateTerminated; state++ {
		stored := claimedRecord(newKey())
		stored.State = state
		s.mustSwap(store.AbsentAt(fixedTime()), stored)
		for _, at := range []time.Time{time.Unix(1, 0), fixedTime(), fixedTime().AddDate(1000, 0, 0)} {
			s.wantConflict(state.String()+" without expiry", store.AbsentAt(at), successorRecord(stored), stored)
		}
		s.wantStored(state.String()+" without expiry", stored.Key, stored)
	}
}

func testIgnoresWallClock(r *ruleTester) {
	s := r.open()
	past, future := completedRecord(newKey(), expiryIgnoredByTTL()), completedRecord(newKey(), fixedTime())
	s.mustSwap(store.AbsentAt(expiryIgnoredByTTL()), past)
	s.wantConflict("long expired by any clock, but not at the time given",
		store.AbsentAt(expiryIgnoredByTTL().Add(-time.Second)), successorRecord(past), past)
	s.mustSwap(store.AbsentAt(fixedTime()), future)
	replaced := successorRecord(future)
	s.mustSwap(store.AbsentAt(fixedTime()), replaced) // expired at the given time, but not by the wall clock
	s.wantStored("expired at the time given", future.Key, replaced)
}

// expiryIgnoredByTTL returns an expiry that DynamoDB's TTL ignores, because it is more than five years old.
// https://docs.aws.amazon.com/amazondynamodb/latest/developerguide/time-to-live-ttl-before-you-start.html
func expiryIgnoredByTTL() time.Time { return time.Date(2011, 3, 4, 5, 6, 7, 0, time.UTC) }

// testExpiredStillReturned makes several attempts and passes if any of them succeeds. A store may delete an expired
// record at any time, but is unlikely to do so before every read.
func testExpiredStillReturned(r *ruleTester) {
	s := r.open()
	const tries = 3
	for i := range tries {
		trial := &ruleTester{ctx: r.ctx, harness: r.harness}
		stored := completedRecord(newKey(), expiryIgnoredByTTL())
		s.mustSwap(store.AbsentAt(expiryIgnoredByTTL()), stored)
		assertingStore{s.Store, trial}.wantConflict("an expired record", store.AtRevision(newRevision()),
			successorRecord(stored), stored)
		if d := diffRecords(s.mustLoad(stored.Key), stored); d != "" {
			trial.errorf("Load of an expired record: %s", d)
		}
		problems := trial.problems()
		if len(problems) == 0 {
			return
		}
		if i == tries-1 {
			for _, problem := range problems {
				r.errorf("%s", problem)
			}
		}
	}
}

// newerSchemaRules returns the rules for a rolling deploy or a rollback, in which an old worker encounters a record
// written by a newer release. If the worker misread or replaced that record, it could repeat finished work.
func newerSchemaRules() []storeRule {
	return []storeRule{
		{
			"newer schema is not read",
			"Reading a record with a newer SchemaVersion returns an error wrapping ErrNewerSchema.",
			testNewerSchemaNotRead,
		},
		{
			"newer schema is not overwritten",
			"A record with a newer SchemaVersion is never overwritten, even if it has expired.",
			testNewerSchemaNotOverwritten,
		},
	}
}

// putNewerSchema stores a record with a newer schema version. CompareAndSwap must write the record it is given
// regardless of its version.
func (s assertingStore) putNewerSchema() store.Record {
	rec := completedRecord(newKey(), fixedTime())
	rec.Schema = store.SchemaVersion + 1
	s.mustSwap(store.AbsentAt(fixedTime()), rec)
	return rec
}

func wantErrNewerSchema(r *ruleTester, what string, rec store.Record, err error) {
	if !errors.Is(err, store.ErrNewerSchema) || errors.Is(err, store.ErrConflict) {
		r.errorf("%s: got error %v, want one that wraps ErrNewerSchema and is not a conflict", what, err)
	}
	if d := diffRecords(rec, store.Record{}); d != "" {
		r.errorf("%s: %s: a record with a newer schema must not be returned", what, d)
	}
}

// newerSchemaPreconditions returns two preconditions that the record would meet if its schema were not newer, and two
// that it would not meet.
func newerSchemaPreconditions(newer store.Record) map[string]store.Precondition {
	return map[string]store.Precondition{
		"its revision":                      store.AtRevision(newer.Revision),
		"absence after the record expires":  store.AbsentAt(newer.ExpiresAt.AddDate(1, 0, 0)),
		"another revision":                  store.AtRevision(newRevision()),
		"absence before the record expires": store.AbsentAt(expiryIgnoredByTTL()),
	}
}

// wantCurrentSchemaReadable catches a store that passes both schema rules only because it cannot read any record.
func (s assertingStore) wantCurrentSchemaReadable() {
	rec := completedRecord(newKey(), fixedTime())
	s.mustSwap(store.AbsentAt(fixedTime()), rec)
	s.wantStored("a record with the current schema", rec.Key, rec)
}

func testNewerSchemaNotRead(r *ruleTester) {
	s := r.open()
	s.wantCurrentSchemaReadable()
	newer := s.putNewerSchema()
	rec, err := s.Load(r.ctx, newer.Key)
	wantErrNewerSchema(r, "Load", rec, err)
	for what, expect := range newerSchemaPreconditions(newer) {
		newer = s.putNewerSchema()
		rec, err := s.CompareAndSwap(r.ctx, newer.Key, expect, successorRecord(newer))
		if errors.Is(err, store.ErrConflict) || err == nil {
			wantErrNewerSchema(r, "CompareAndSwap expecting "+what, rec, err)
			continue
		}
		wantErrNewerSchema(r, "CompareAndSwap expecting "+what, store.Record{}, err)
	}
}

func testNewerSchemaNotOverwritten(r *ruleTester) {
	s := r.open()
	s.wantCurrentSchemaReadable()
	seen, lastErr := false, error(nil)
	for what := range newerSchemaPreconditions(store.Record{}) {
		newer := s.putNewerSchema()
		expect := newerSchemaPreconditions(newer)[what]
		_, _ = s.CompareAndSwap(r.ctx, newer.Key, expect, successorRecord(newer))
		// The newer record cannot be read, so a successful Load proves that it was overwritten.
		rec, err := s.Load(r.ctx, newer.Key)
		if seen = seen || err == nil || errors.Is(err, store.ErrNewerSchema); !seen {
			lastErr = err
		}
		if err == nil && rec.Schema <= store.SchemaVersion {
			r.errorf("CompareAndSwap expecting %s: the newer record was overwritten by revision %q with schema %d",
				what, rec.Revision, rec.Schema)
		}
	}
	if !seen {
		r.errorf("cannot check whether the newer record is still there: "+
			"got error %v, want one that wraps ErrNewerSchema", lastErr)
	}
}
