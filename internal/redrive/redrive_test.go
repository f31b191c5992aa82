package redrive_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

func redriveOne(ctx context.Context, b *redrive.Batch, l redrive.DeadLetter, opts redrive.Options) error {
	stopAtError := func(_ redrive.DeadLetter, result error) error { return result }
	return b.Apply(ctx, b.RedriveAction(ann, opts), []redrive.DeadLetter{l}, 0, stopAtError)
}

// The CLI and the console filter out these dead letters first, so only this test covers the action's own check.
func TestRedriveRejectsBlockedAndInvalidDeadLetters(t *testing.T) {
	t.Parallel()
	for fate, in := range map[redrive.Outcome]redrive.Options{
		redrive.Blocked: {IncludeInvalid: true}, redrive.Invalid: {},
	} {
		err := redriveOne(t.Context(), redrive.NewEmptyBatch(), redrive.DeadLetter{Outcome: fate}, in)
		if !errors.Is(err, dedupe.ErrNotAllowed) {
			t.Errorf("outcome %d: got %v, want %v", fate, err, dedupe.ErrNotAllowed)
		}
	}
}

// singleDeadLetterSource is a dead-letter queue that always delivers the same message.
type singleDeadLetterSource struct {
	queue.Source

	message *queue.Message
}

func (s singleDeadLetterSource) Receive(context.Context, int) ([]*queue.Message, error) {
	return []*queue.Message{s.message}, nil
}

func (singleDeadLetterSource) Close(context.Context) error { return nil }

// redrive tries to redrive a dead letter for the job "x", with every option set. It calls the meanwhile hook between
// the preview and the redrive.
func (b fixture) redrive(reason string, runBy time.Time, meanwhile func()) (sent bool, err error) {
	ctx := b.t.Context()
	identity := dlqmeta.IdentityOf(job("x"), "")
	identity.RunDeadline = runBy
	dead := singleDeadLetterSource{message: &queue.Message{
		ID: "m", DeadLetterReason: reason, Identity: identity.String(),
	}}
	redriver := redrive.Redriver{DeadLetters: dead, Send: func(context.Context, *queue.Message) error {
		sent = true
		return nil
	}}
	first := redrive.Filter{Routing: redrive.OperationRouting{Operations: []string{"job"}}, Limit: 1}
	batch := must(b.deadLetters().ReceiveDeadLetters(ctx, redriver, first))
	meanwhile()
	err = redriveOne(ctx, batch, batch.DeadLetters[0], redrive.Options{IncludeInvalid: true, Named: true})
	return sent, errors.Join(err, batch.Close(ctx))
}

func TestRedriveDoesNotModifyRecord(t *testing.T) {
	for name, c := range map[string]struct {
		arrange func(fixture, string)
		goes    bool // whether a dead letter with the reason Exhausted is redriven
	}{
		"absent":              {stayQueued, true},
		"partially completed": {fixture.leavePartial, true},
		"completed":           {fixture.pay, true},
		"unknown":             {fixture.timeOut, false},
		"failed":              {declineOne, false},
		"terminated":          {func(b fixture, id string) { b.force(id, triage.ActionTerminate) }, false},
	} {
		withFixture(t, func(t *testing.T, b fixture) {
			c.arrange(b, "x")
			before := b.load("x")
			for _, reason := range dlqmeta.Reasons() {
				sent, err := b.redrive(reason, time.Time{}, func() {})
				if b.load("x").Revision != before.Revision {
					t.Fatalf("%s, %s: the redrive modified the record", name, reason)
				}
				if sent != (err == nil) || reason == deadletter.Exhausted && sent != c.goes {
					t.Errorf("%s, %s: unexpected result: sent = %t, err = %v", name, reason, sent, err)
				}
			}
		})
	}
}

// A request that was dead-lettered for one of these reasons may since have been paid under a different key. The test
// also covers a run deadline in the past, because by the time the record expires, the dead letter is old as well.
func TestSupersededDeadLetterIsNotRedrivenAfterRecordExpires(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		for _, reason := range []string{
			deadletter.Failed, deadletter.GivenUp, deadletter.Terminated, deadletter.OperationNameShared,
		} {
			for _, runBy := range []time.Time{{}, time.Now().Add(-time.Hour)} {
				if sent, err := b.redrive(reason, runBy, func() {}); sent || !errors.Is(err, dedupe.ErrNotAllowed) {
					t.Errorf("%s, run deadline %v: sent = %t, err = %v; want a rejection", reason, runBy, sent, err)
				}
			}
		}
	})
}

func TestRedriveFailsIfJobIsTerminatedAfterPreview(t *testing.T) {
	withFixture(t, func(t *testing.T, b fixture) {
		b.exhaustJobs("x")
		sent, err := b.redrive(deadletter.Exhausted, time.Time{}, func() { b.force("x", triage.ActionTerminate) })
		if sent || !errors.Is(err, store.ErrConflict) {
			t.Errorf("sent = %t, err = %v; want a conflict", sent, err)
		}
	})
}
