package consumer

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A DeadLetter says why a message is moved out of the way, and what its operation has been through. Its texts never contain a raw key or
// payload, save Detail, which quotes the handler's error.
//
// Where a broker has no room for all of it, Reason comes first, then Redrive, State and Attempts: the record has the rest.
type DeadLetter struct {
	Reason   string // a code: see the Reason constants
	Detail   string // for people
	KeyHash  string // hash of the key, "" if it has none
	Attempts int    // of the operation, as its record counts them
	Replayed bool   // the failure comes from the record: the handler did not run for this delivery

	// State of the record when the message was moved; StateAbsent if none was looked at.
	State dedupe.State
	// FirstAttemptAt is when the first attempt of this series started; zero if there was none, or if the record no longer says.
	FirstAttemptAt time.Time
	// Steps are those that were begun and not declared undone, in their order and separated by commas: their effects may have happened.
	Steps string
	// Redrive says what to do before the message is moved back to its queue, and what happens then.
	Redrive string
}

// What is to be done about a dead letter.
const (
	redriveRuns    = "move the message back to its queue to run it again"
	redriveFailed  = "moved back it fails again from its record; to run it, release the record first: claimonce redrive --failed does both"
	redrivePending = "settle the record, then move the message back to its queue: completed it is replayed, released it runs"
	redriveNewKey  = "moved back it is refused again; the producer must send the corrected request under a new key"
	redriveScheme  = "list the record's settings in Fingerprint.Previous, deploy, then move the message back"
	redriveRefused = "moved back it is refused again; correct what sends it"
	redriveOld     = "moved back it is refused again, since a record may have expired that knew it; make sure that it did not take effect, then send it anew"
	redriveUnsent  = "mend what keeps its outgoing messages from being sent, then move the message back to its queue: it is replayed and they are sent"
	redriveLost    = "moved back it is replayed and comes here again; send by hand what it was to send"
)

func howToRedrive(reason string) string {
	switch reason {
	case ReasonExhausted, ReasonPermanent:
		return redriveRuns
	case ReasonFailed:
		return redriveFailed
	case ReasonPending:
		return redrivePending
	case ReasonKeyReuse:
		return redriveNewKey
	case ReasonUnknownScheme:
		return redriveScheme
	case ReasonOlderThanWindow:
		return redriveOld
	case ReasonOutgoingUnsent:
		return redriveUnsent
	case ReasonOutgoingLost:
		return redriveLost
	}
	return redriveRefused
}

// letterOf is what a record tells of its operation.
func letterOf(rec dedupe.Record) DeadLetter {
	l := DeadLetter{Attempts: rec.Attempt, State: rec.State, FirstAttemptAt: rec.FirstAttemptAt}
	if rec.State != dedupe.StateReleased || rec.MayHaveEffect { // else it was released since its steps had no effect
		l.Steps = strings.Join(rec.OpenMarks(), ",")
	}
	return l
}

// History is what the operation has been through, as JSON, for a source that writes a letter down: state, first_attempt_at, steps and redrive.
// Without state if no record was looked at. A replayed failure adds "replayed":true.
func (l DeadLetter) History() string {
	if l.State == dedupe.StateAbsent && l.Redrive == "" {
		return ""
	}
	h := struct {
		State    string `json:"state,omitempty"`
		First    string `json:"first_attempt_at,omitempty"`
		Steps    string `json:"steps,omitempty"`
		Redrive  string `json:"redrive,omitempty"`
		Replayed bool   `json:"replayed,omitempty"`
	}{Replayed: l.Replayed, Steps: l.Steps, Redrive: l.Redrive}
	if l.State != dedupe.StateAbsent {
		h.State = l.State.String()
	}
	if !l.FirstAttemptAt.IsZero() {
		h.First = l.FirstAttemptAt.UTC().Format("2006-01-02T15:04:05.000Z07:00")
	}
	text, err := json.Marshal(h)
	if err != nil { // These types always encode.
		return ""
	}
	return string(text)
}

// ready completes a letter before it is sent.
func (l DeadLetter) ready() DeadLetter {
	if l.Redrive == "" {
		l.Redrive = howToRedrive(l.Reason)
	}
	return l
}
