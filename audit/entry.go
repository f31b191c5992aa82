package audit

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// EventDropped is the Event of an entry that stands where others are missing: they were dropped since the buffer was full, or it is one that
// the sink refuses for ever (see [ErrRefused]).
const EventDropped = "dropped"

// An Entry is one line of a trail. Names of states, outcomes and events are those of package dedupe; an empty field says that there was
// nothing to say. Its JSON is the format of [JSONLines] and [File].
type Entry struct {
	// ID is the trail's random name and a number that counts its entries: unique, the same whenever the entry is appended again, and
	// in text order the order of one process. An entry in the place of one that was refused keeps its ID and time; one in the place of
	// those that were dropped has an ID of its own, since they never had one.
	ID string `json:"id"`
	// Time is when the ledger told of it, after the record's write, by this machine's clock, in UTC.
	Time time.Time `json:"time"`

	Tenant    string `json:"tenant,omitempty"`
	Operation string `json:"operation,omitempty"`
	KeyHash   string `json:"key_hash,omitempty"` // as in logs: dedupe.Key.Hash
	Key       string `json:"key,omitempty"`      // dedupe.Key.ID, with Config.RawKeys only

	Fingerprint string        `json:"fingerprint,omitempty"` // only if made with a secret
	Event       string        `json:"event"`
	From        string        `json:"from,omitempty"`
	To          string        `json:"to,omitempty"`
	Outcome     string        `json:"outcome,omitempty"`
	Notes       []string      `json:"notes,omitempty"`
	Attempt     int           `json:"attempt,omitempty"`
	Status      int           `json:"status,omitempty"`
	Duration    time.Duration `json:"duration_ns,omitempty"` // since the claim, of an outcome

	Operator string `json:"operator,omitempty"`
	Caller   string `json:"caller,omitempty"` // the operator's ARN from AWS STS; set by the command line
	Reason   string `json:"reason,omitempty"`
	Resend   string `json:"resend,omitempty"`

	// Error says why it is open whether something was written, and To is From then: conflict, setup, too_large, rejected, newer_schema,
	// timeout, canceled, or store for any other. A word, not the error's text, which might quote a payload.
	Error string `json:"error,omitempty"`

	// Of the event EventDropped: how many entries are missing here, and since when.
	Dropped      int64     `json:"dropped,omitempty"`
	DroppedSince time.Time `json:"dropped_since,omitzero"`
}

// maxText bounds what people write, in bytes: an entry has to fit wherever it is kept.
const maxText = 1024

// entryOf leaves ID to the trail.
func entryOf(o dedupe.Observation, now time.Time, rawKeys bool) Entry {
	e := Entry{
		Time: now.Round(0).UTC(), Tenant: o.Key.Tenant, Operation: o.Key.Operation, KeyHash: o.Key.Hash(),
		Fingerprint: o.Fingerprint, Event: o.Event, From: o.From.String(), To: o.To.String(), Notes: notesOf(o.Note),
		Attempt: o.Attempt, Status: o.Status, Duration: o.Duration,
		Operator: bounded(o.Operator), Reason: bounded(o.Reason), Resend: bounded(o.Resend), Error: causeOf(o.Err),
	}
	if o.Outcome != 0 {
		e.Outcome = o.Outcome.String()
	}
	if rawKeys {
		e.Key = o.Key.ID
	}
	return e
}

// matters: see the package's documentation. A claim whose write failed ran nothing, and in an outage there is one for every delivery.
func matters(o dedupe.Observation) bool {
	if o.From != o.To || o.Note != 0 || o.Operator != "" {
		return true
	}
	if o.Err == nil && o.Outcome != dedupe.OutcomeRepeated {
		return false
	}
	switch o.Event { // repeated: an earlier try had landed, of which only its error is in the trail
	case dedupe.Claim{}.Name(), dedupe.Renew{}.Name(), dedupe.Begin{}.Name(), dedupe.Dispatched{}.Name():
		return false
	}
	return true
}

func notesOf(n dedupe.Note) []string {
	var names []string
	for _, known := range []struct {
		note dedupe.Note
		name string
	}{
		{dedupe.NoteAbandoned, "abandoned"},
		{dedupe.NoteContradicted, "contradicted"},
		{dedupe.NoteEffectByLostOwner, "effect_by_lost_owner"},
		{dedupe.NoteNothingBegun, "nothing_begun"},
		{dedupe.NoteForsaken, "forsaken"},
	} {
		if n&known.note != 0 {
			names = append(names, known.name)
			n &^= known.note
		}
	}
	if n != 0 {
		names = append(names, "other") // of a newer dedupe: better said than left out
	}
	return names
}

func causeOf(err error) string {
	if err == nil {
		return ""
	}
	for _, known := range []struct {
		err  error
		name string
	}{
		{dedupe.ErrConflict, "conflict"},
		{dedupe.ErrSetup, "setup"},
		{dedupe.ErrTooLarge, "too_large"},
		{dedupe.ErrRejected, "rejected"},
		{dedupe.ErrNewerSchema, "newer_schema"},
		{context.DeadlineExceeded, "timeout"},
		{context.Canceled, "canceled"},
	} {
		if errors.Is(err, known.err) {
			return known.name
		}
	}
	return "store"
}

// bounded also mends what is no UTF-8, which a sink might refuse for ever.
func bounded(text string) string {
	if len(text) > maxText {
		text = text[:maxText]
	}
	return strings.ToValidUTF8(text, "")
}
