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

// The model checker's search ends only if the set of idempotency records is finite. So this file clears the fields that
// the state machine (package rules) does not need, rounds the times, and gives each distinct record a number.

// The rules always see the same time. Time passes by moving the times of a record back. Short spans don't accumulate:
// repeating aWhile never reaches keyTTL, and repeating aDay never reaches window, the retention period of a record.
const (
	lease          = time.Minute
	aWhile         = 10 * time.Minute // every lease ends
	someHours      = 8 * time.Hour    // a key is remembered after one such span, and forgotten after two
	keyTTL         = 12 * time.Hour   // of the provider, for an idempotency key
	attentionAfter = 24 * time.Hour
	aDay           = attentionAfter + time.Hour // the provider forgets its keys, and waiting records need an operator
	window         = rules.DefaultWindow
)

func fixedNow() time.Time { return time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC) }

// These tokens say who holds a record. Only the worker with the latest claim writes in this model, so it needs no token
// for each worker.
const (
	owner          = "owner"    // of the last claim
	claimant       = "claimant" // of a claim that is being decided
	reconcileOwner = "asker"    // of the reconciler that is asking
	nobody         = "nobody"   // of whoever will not write again
)

// A recordID numbers a record. 0 is the absent one.
type recordID uint32

// A downstreamKeyID numbers an idempotency key that is sent to the provider.
type downstreamKeyID uint8

// A decisionCache numbers whole records, and remembers the rules' decisions about them.
// Records that differ only in the fields that interning clears share one entry. An entry's record never changes.
type decisionCache struct {
	ids     map[string]recordID
	entries []*cachedRecord
	keys    map[string]downstreamKeyID
}

type cachedRecord struct {
	store.Record

	keys      [stepCount]downstreamKeyID // that the steps would get now
	decisions []ruleDecision

	// These records follow from this one. Each is 0 until it is needed.
	afterWhile, afterHours, afterDay recordID
	withoutOwner                     recordID // its owner is gone
	withoutReconciler                recordID // its reconciler has died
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

// internRecord clears the fields that are of no use to any decision, and returns the number of what is left.
// A field that is added to the record later counts, unless it is cleared here.
func (c *decisionCache) internRecord(rec store.Record) recordID {
	rec = rec.Clone()
	rec.Result = nil
	rec.Lease.Fence = 0 // It counts the claims.
	rec.Reconcile.Attempts = 0
	rec.Reason = ""
	rec.EndedAt = time.Time{}
	rec.EndedBy = ""
	rec.DecidedAt = time.Time{}
	rec.Retry.Restarts = 0              // An operator's restart lets a too old message run, but none is old here.
	rec.Lease.HeartbeatAt = time.Time{} // It only delays a lookup, and here no request is ever in flight.
	if rec.State != store.StateInProgress {
		rec.Lease.LockedUntil = time.Time{}
	}
	if rec.Attention.Reasons != 0 {
		rec.Attention.At = fixedNow() // Only operators care since when it has needed attention.
	}
	// The provider may have forgotten the idempotency key. It does not matter since when.
	if !rec.Downstream.KeyExpiresAt.IsZero() && rec.Downstream.KeyExpiresAt.Before(fixedNow()) {
		rec.Downstream.KeyExpiresAt = fixedNow().Add(-aDay)
	}
	for i, stepRecord := range rec.Steps {
		if stepRecord.State == store.StepCompleted || stepRecord.State == store.StepDeclined {
			rec.Steps[i].StartedAt = fixedNow() // Only a step that may run again has a key to forget.
		}
	}
	if rec.Lease.Owner == claimant { // The claim has won. The next claimant must have a different token.
		rec.Lease.Owner = owner
	}
	text := encodeRecord(rec)
	id, known := c.ids[text]
	if !known {
		id = recordID(len(c.entries)) //nolint:gosec // Memory ends long before.
		c.ids[text] = id
		e := &cachedRecord{Record: rec}
		// VoidGeneration is a part of each key. It rises when a reconciler has the provider block the earlier keys.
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
		id = downstreamKeyID(len(c.keys)) //nolint:gosec // The search bounds the counters in a key.
		c.keys[text] = id
	}
	return id
}

// recordWithoutOwnerFields returns the record without the fields that matter only while the worker that claimed it can
// still write.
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

// recordAgedBy returns the record after a while, some hours or a day.
func (c *decisionCache) recordAgedBy(id recordID, span time.Duration) recordID {
	e := c.entries[id]
	known := &e.afterWhile
	switch span { //nolint:exhaustive // A Duration is no enumeration.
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

// ageRecord moves the record's times back. Every span ends the leases of the reconciler and the worker. Hours also age
// the attempts and the idempotency keys, and only a day brings the record closer to needing an operator.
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
		if span == aDay || fixedNow().Sub(*t) > keyTTL { // No rule tells older times apart.
			*t = fixedNow().Add(-aDay)
		}
	}
	return rec
}

// describeRecord says what a counterexample needs to know of a record.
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
	add(rec.MayHaveUnrecordedEffect(), "may have an effect")
	add(!rec.Downstream.KeyExpiresAt.IsZero(), "relies on its key")
	add(rec.Attention.Reasons != 0, "listed")
	add(!rec.ExpiresAt.IsZero(), "expires")
	add(rec.Downstream.VoidGeneration > 0, fmt.Sprint("generation ", rec.Downstream.VoidGeneration))
	return text
}

// encodeRecord returns a text that only equal records share. It uses reflection, so that it misses no new field.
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
	panic("a record holds a " + v.Type().String() + "; clear it in internRecord, or describe it here")
}
