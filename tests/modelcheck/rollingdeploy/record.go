package rollingdeploy

import (
	"encoding/binary"
	"fmt"
	"reflect"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// The search terminates only if the set of idempotency records is finite. To keep it finite, this file clears the
// fields that the state machine (package rules) does not need, rounds timestamps, and assigns an ID to each distinct
// record.

// The clock is fixed, so the model simulates the passage of time by moving a record's timestamps into the past. Short
// spans don't accumulate: repeating aWhile never reaches keyTTL, and repeating aDay never reaches window, the retention
// period of a record.
const (
	lease          = time.Minute
	aWhile         = 10 * time.Minute // long enough for every lease to expire
	someHours      = 8 * time.Hour    // shorter than keyTTL, but two such spans exceed it
	keyTTL         = 12 * time.Hour   // how long the provider remembers an idempotency key
	attentionAfter = 24 * time.Hour
	aDay           = attentionAfter + time.Hour // exceeds both keyTTL and attentionAfter
	window         = rules.DefaultWindow
)

func fixedNow() time.Time { return time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC) }

// These tokens identify the holder of a record. In this model only the worker with the latest claim writes, so workers
// do not need individual tokens.
const (
	owner          = "owner"    // the worker with the latest claim
	claimant       = "claimant" // a worker whose claim is being decided
	reconcileOwner = "asker"    // the reconciler that is running a lookup
	nobody         = "nobody"   // a former holder that will never write again
)

// A recordID identifies an interned record. ID 0 is the absent record.
type recordID uint32

// A downstreamKeyID identifies an idempotency key that is sent to the provider.
type downstreamKeyID uint8

// A decisionCache interns records and caches the rules' decisions about them. Records that differ only in the fields
// that interning clears share one entry. An entry's record never changes.
type decisionCache struct {
	ids     map[string]recordID
	entries []*cachedRecord
	keys    map[string]downstreamKeyID
}

type cachedRecord struct {
	store.Record

	keys      [stepCount]downstreamKeyID // the current downstream key of each step
	decisions []ruleDecision

	// Records derived from this one. They are computed lazily, and 0 means not yet computed.
	afterWhile, afterHours, afterDay recordID
	withoutOwner                     recordID // this record after its owner is gone
	withoutReconciler                recordID // this record after its reconciler crashes
}

// A ruleDecision is what an event does to a record.
type ruleDecision struct {
	event           hashableRuleEvent
	next            recordID
	outcome         outcome.Outcome
	write           bool
	brokenInvariant Invariant
}

func newDecisionCache() *decisionCache {
	c := &decisionCache{ids: map[string]recordID{}, keys: map[string]downstreamKeyID{}}
	c.internRecord(store.Record{Key: store.Key{Tenant: "t", Operation: refund.String(), ID: "k"}})
	return c
}

// internRecord clears the fields that no decision depends on and returns the ID of the resulting record. Any field
// added to store.Record later will distinguish records unless it is cleared here.
func (c *decisionCache) internRecord(rec store.Record) recordID {
	rec = rec.Clone()
	rec.Result = nil
	rec.Lease.Fence = 0 // The fence grows with every claim.
	rec.Reconcile.Attempts = 0
	rec.Reason = ""
	rec.EndedAt = time.Time{}
	rec.EndedBy = ""
	rec.DecidedAt = time.Time{}
	// Old messages are not modeled, so it only matters whether a restart has kept the downstream keys.
	rec.Retry.Restarts = min(rec.Retry.Restarts, rec.Downstream.KeyEpoch+1)
	rec.Lease.HeartbeatAt = time.Time{} // HeartbeatAt only delays lookups, and in-flight requests are not modeled.
	if rec.State != store.StateInProgress {
		rec.Lease.LockedUntil = time.Time{}
	}
	if rec.Attention.Reasons != 0 {
		rec.Attention.At = fixedNow() // The exact time matters only to operators.
	}
	// Once the idempotency key has expired, it does not matter how long ago that happened.
	if !rec.Downstream.KeyExpiresAt.IsZero() && rec.Downstream.KeyExpiresAt.Before(fixedNow()) {
		rec.Downstream.KeyExpiresAt = fixedNow().Add(-aDay)
	}
	for i, stepRecord := range rec.Steps {
		if stepRecord.State == store.StepCompleted || stepRecord.State == store.StepDeclined {
			rec.Steps[i].StartedAt = fixedNow() // Key expiry matters only for a step that may run again.
		}
	}
	if rec.Lease.Owner == claimant { // The claim succeeded, so free up its token for the next claimant.
		rec.Lease.Owner = owner
	}
	text := encodeRecord(rec)
	id, known := c.ids[text]
	if !known {
		id = recordID(len(c.entries)) //nolint:gosec // Memory would run out long before this overflows.
		c.ids[text] = id
		e := &cachedRecord{Record: rec}
		// VoidGeneration is part of every key. It is incremented when a reconciler voids the earlier keys.
		for s := range stepCount {
			e.keys[s] = c.internKey(rec.DownstreamKey(s.String(), rec.Downstream.VoidGeneration))
		}
		c.entries = append(c.entries, e)
	}
	return id
}

func (c *decisionCache) internKey(text string) downstreamKeyID {
	id, known := c.keys[text]
	if !known {
		id = downstreamKeyID(len(c.keys)) //nolint:gosec // The search produces few distinct keys.
		c.keys[text] = id
	}
	return id
}

// recordWithoutOwnerFields returns the record with its owner token and claim time reset. They no longer matter once the
// worker is gone.
func (c *decisionCache) recordWithoutOwnerFields(id recordID) recordID {
	e := c.entries[id]
	if e.withoutOwner == 0 && e.State != store.StateAbsent {
		rec := e.Record
		rec.Lease.Owner = nobody
		rec.Lease.ClaimedAt = time.Time{}
		e.withoutOwner = c.internRecord(rec)
	}
	return e.withoutOwner
}

// recordAgedBy returns the record as it would be after span, which must be aWhile, someHours or aDay.
func (c *decisionCache) recordAgedBy(id recordID, span time.Duration) recordID {
	e := c.entries[id]
	known := &e.afterWhile
	switch span { //nolint:exhaustive // time.Duration is not an enum.
	case someHours:
		known = &e.afterHours
	case aDay:
		known = &e.afterDay
	}
	if *known == 0 {
		*known = c.internRecord(ageRecord(e.Clone(), span))
	}
	return *known
}

// ageRecord moves the record's timestamps into the past. Any span expires the reconciler's and the worker's leases.
// someHours and aDay also age the attempts and the idempotency keys, but only aDay brings the record closer to needing
// attention.
func ageRecord(rec store.Record, span time.Duration) store.Record {
	if rec.Reconcile.Owner != "" {
		rec.Reconcile.Until = fixedNow().Add(-aWhile)
	}
	if rec.Lease.LockedUntil.After(fixedNow()) {
		rec.Lease.LockedUntil = fixedNow().Add(-aWhile)
	}
	if span == aWhile {
		return rec
	}
	times := []*time.Time{&rec.Retry.FirstAttemptAt, &rec.Downstream.KeyExpiresAt, &rec.CreatedAt, &rec.Lease.ClaimedAt}
	for i := range rec.Steps {
		times = append(times, &rec.Steps[i].StartedAt)
	}
	if span == aDay {
		times = append(times, &rec.Lease.LockedUntil, &rec.Attention.At)
	}
	for _, t := range times {
		if t.IsZero() {
			continue
		}
		*t = t.Add(-span)
		if span == aDay || fixedNow().Sub(*t) > keyTTL { // The rules treat all older timestamps alike.
			*t = fixedNow().Add(-aDay)
		}
	}
	return rec
}

// describeRecord summarizes a record for display in a counterexample.
func describeRecord(rec *store.Record) string {
	text := rec.State.String()
	add := func(yes bool, word string) {
		if yes {
			text += ", " + word
		}
	}
	for _, m := range rec.Steps {
		add(true, m.Name+" "+m.State.String())
	}
	add(rec.MayHaveUnrecordedEffect(), "may have had an effect")
	add(!rec.Downstream.KeyExpiresAt.IsZero(), "relies on its key")
	add(rec.Attention.Reasons != 0, "needs attention")
	add(!rec.ExpiresAt.IsZero(), "expires")
	add(rec.Downstream.VoidGeneration > 0, fmt.Sprint("generation ", rec.Downstream.VoidGeneration))
	return text
}

// encodeRecord returns a string that uniquely identifies the record's contents. It uses reflection so that new fields
// are included automatically.
func encodeRecord(rec store.Record) string {
	return string(appendEncodedValue(make([]byte, 0, 256), reflect.ValueOf(&rec).Elem()))
}

func appendEncodedValue(text []byte, v reflect.Value) []byte {
	switch kind := v.Kind(); {
	case v.IsZero():
		return append(text, 0)
	case v.Type() == reflect.TypeFor[time.Time]():
		t, _ := reflect.TypeAssert[time.Time](v)
		return binary.AppendVarint(append(text, 1), t.Sub(fixedNow()).Milliseconds())
	case v.CanInt():
		return binary.AppendVarint(append(text, 1), v.Int())
	case v.CanUint():
		return binary.AppendUvarint(append(text, 1), v.Uint())
	case kind == reflect.Bool:
		return append(text, 1)
	case kind == reflect.String:
		return append(append(append(text, 1), v.String()...), 0)
	case kind == reflect.Struct:
		text = append(text, 1)
		for _, field := range v.Fields() {
			text = appendEncodedValue(text, field)
		}
		return text
	case kind == reflect.Slice:
		text = binary.AppendVarint(append(text, 1), int64(v.Len()))
		for i := range v.Len() {
			text = appendEncodedValue(text, v.Index(i))
		}
		return text
	}
	panic("a record holds a " + v.Type().String() + "; clear it in internRecord, or encode it here")
}
