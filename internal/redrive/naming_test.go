package redrive_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// sqsReceipt is the receipt of an SQS dead letter.
type sqsReceipt struct{ hasOrigin bool }

func (r sqsReceipt) HasOrigin() bool { return r.hasOrigin }

// deadLetterOfX returns a recent dead letter for the job "x". owner is the owner of the record that its worker saw.
func deadLetterOfX(reason, owner string) *queue.Message {
	identity := dlqmeta.IdentityOf(job("x"), owner)
	identity.RunDeadline = time.Now().Add(time.Hour)
	return &queue.Message{DeadLetterReason: reason, Identity: identity.String(), EnqueuedAt: time.Now()}
}

func exhaustOne(b fixture, id string) { b.exhaustJobs(id) }

func TestOnlyLostRecordsAndUnknownOriginsNeedANamedRedrive(t *testing.T) {
	for name, c := range map[string]struct {
		arrange                func(fixture, string)
		reason, owner, history string
		receipt                any
		wantNaming             bool
	}{
		"exhausted":                  {arrange: exhaustOne, reason: deadletter.Exhausted, owner: "w"},
		"exhausted, record lost":     {arrange: stayQueued, reason: deadletter.Exhausted, owner: "w", wantNaming: true},
		"unknown, record lost":       {arrange: stayQueued, reason: deadletter.OutcomeUnknown, wantNaming: true},
		"reused key, record lost":    {arrange: stayQueued, reason: deadletter.KeyReuse, wantNaming: true},
		"never claimed":              {arrange: stayQueued, reason: deadletter.Exhausted},
		"malformed, never claimed":   {arrange: stayQueued, reason: deadletter.MalformedBody},
		"moved by SQS, never seen":   {arrange: stayQueued, receipt: sqsReceipt{hasOrigin: true}},
		"unknown origin":             {arrange: stayQueued, receipt: sqsReceipt{}, wantNaming: true},
		"unknown origin, a key paid": {arrange: fixture.pay, receipt: sqsReceipt{}, wantNaming: true},
		"malformed, record lost": {
			arrange: stayQueued, reason: deadletter.MalformedBody, history: `{"state":"completed"}`, wantNaming: true,
		},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			c.arrange(b, "x")
			m := deadLetterOfX(c.reason, c.owner)
			m.Receipt = c.receipt
			m.Attributes = []queue.Attribute{{Name: deadletter.AttributeHistory, Value: []byte(c.history)}}
			l := must(b.deadLetters().PreviewRedrive(t.Context(), redrive.Filter{}, m))
			opts := redrive.Options{IncludeInvalid: true}
			basetest.WantEqual(t, name+": redriven in bulk", l.ShouldRedrive(opts), !c.wantNaming)
			opts.Named = true
			basetest.WantEqual(t, name+": redriven by name", l.ShouldRedrive(opts), true)
		})
	}
}

// The request may have been sent again under a new key, and its dead letter discarded.
func TestReusedKeyNeedsInvalidEvenAfterItsRecordHasExpired(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		l := must(b.deadLetters().PreviewRedrive(t.Context(), redrive.Filter{},
			deadLetterOfX(deadletter.KeyReuse, "w")))
		basetest.WantEqual(t, "redriven", l.ShouldRedrive(redrive.Options{Named: true}), false)
	})
}

// A worker with AcceptOlderThanWindow sets no RunDeadline.
func TestUnclaimedDeadLetterWithoutADeadlineIsRedrivenWhileItIsRecent(t *testing.T) {
	for _, c := range []struct {
		owner string
		age   time.Duration
		doubt string
	}{
		{"", time.Hour, ""},
		{"", 30 * 24 * time.Hour, "may once have had a record"},
		{"w", time.Hour, "once had a record"},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			identity := dlqmeta.IdentityOf(job("x"), c.owner)
			identity.CreatedAt = time.Now().Add(-c.age)
			l := b.previewExhausted(identity)
			redriven := l.ShouldRedrive(redrive.Options{})
			if redriven != (c.doubt == "") || !strings.Contains(l.Explanation, c.doubt) {
				t.Errorf("%+v: got %q, and MustBeNamed is %t", c, l.Explanation, l.MustBeNamed)
			}
			basetest.WantEqual(t, "warned", l.NeedsWarning(), true)
		})
	}
}
