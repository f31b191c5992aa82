package redrive_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// unreadIdentity returns the identity that a worker attaches when it dead-letters a message without reading its record.
func unreadIdentity(id string) dlqmeta.RecordIdentity {
	identity := dlqmeta.IdentityOf(job(id), "")
	identity.RunDeadline = time.Now().Add(24 * time.Hour)
	return identity
}

func (b fixture) previewExhausted(identity dlqmeta.RecordIdentity) redrive.DeadLetter {
	m := &queue.Message{ID: "m", DeadLetterReason: deadletter.Exhausted, Identity: identity.String()}
	return must(b.deadLetters().PreviewRedrive(b.t.Context(), redrive.Filter{}, m))
}

func TestRedrivePreviewUsesRecordWhenDeadLetterHasNoHistory(t *testing.T) {
	t.Parallel()
	timeOutUnder := func(recovery dedupe.Recovery) func(fixture, string) {
		return func(b fixture, id string) { b.attempt(job(id), recovery, failsInStep(errDown)) }
	}
	for name, c := range map[string]struct {
		arrange func(fixture, string)
		outcome redrive.Outcome
		warns   bool
		says    string
	}{
		"absent":      {stayQueued, redrive.Runs, false, "no record"},
		"retryable":   {timeOutUnder(dedupe.AtLeastOnce()), redrive.Runs, true, "may have taken effect"},
		"same key":    {timeOutUnder(dedupe.SameKey(time.Hour)), redrive.Runs, false, "same downstream key"},
		"in progress": {fixture.crash, redrive.Duplicate, false, "may have taken effect"}, // A lookup follows.
		"unknown":     {fixture.timeOut, redrive.Blocked, true, "ask the provider"},
		"completed":   {fixture.pay, redrive.Duplicate, false, "it is completed"},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			c.arrange(b, "x")
			got := b.previewExhausted(unreadIdentity("x"))
			if got.Outcome != c.outcome || got.NeedsWarning() != c.warns || !strings.Contains(got.Explanation, c.says) {
				t.Errorf("%s: got outcome %d, warning %t, explanation %q; want %d, %t, %q",
					name, got.Outcome, got.NeedsWarning(), got.Explanation, c.outcome, c.warns, c.says)
			}
		})
	}
}

func TestExhaustedDeadLetterWarnsIfItsRecordMayBeGone(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*dlqmeta.RecordIdentity){
		"its worker read a record": func(id *dlqmeta.RecordIdentity) { id.OwnerHash = "0123456789abcdef" },
		"its age is unknown":       func(id *dlqmeta.RecordIdentity) { id.RunDeadline = time.Time{} },
		"it is too old":            func(id *dlqmeta.RecordIdentity) { id.RunDeadline = time.Now().Add(-time.Hour) },
		"it has no key":            func(id *dlqmeta.RecordIdentity) { id.ID = "" },
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			identity := unreadIdentity("x")
			change(&identity)
			if got := b.previewExhausted(identity); !got.NeedsWarning() {
				t.Errorf("%s: got no warning with %q", name, got.Explanation)
			}
		})
	}
}

// If the message ID serves as the idempotency key, a redrive changes the key. A worker recovers the original ID only if
// it reads the records, so the preview must also check the earlier IDs.
func TestRedrivePreviewFindsRecordUnderEarlierMessageID(t *testing.T) {
	t.Parallel()
	withFixture(t, func(t *testing.T, b fixture) {
		b.timeOut("first")
		identity := unreadIdentity("second")
		identity.MessageIDs = []string{"first", "second"}
		if got := b.previewExhausted(identity); got.Record.Key != job("first") || got.Outcome != redrive.Blocked {
			t.Errorf("got key %v and %q, want the first ID and a blocked redrive", got.Record.Key, got.Explanation)
		}
	})
}
