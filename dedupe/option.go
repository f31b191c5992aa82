package dedupe

import (
	"fmt"
	"time"
)

// An Option is a wish for one call of [Do].
type Option func(*wishes)

type wishes struct {
	created   *time.Time
	wait      time.Duration
	messageID string
}

// MessageID names the queue message that the call is for. If the message has used up its attempts and its delete is
// lost, it gets [ErrExhausted] again instead of new attempts.
func MessageID(id string) Option { return func(w *wishes) { w.messageID = id } }

// CreatedAt says when the operation was decided on, which must be the same on every attempt: the time that was saved with its key. A retry or an
// outbox entry that is older than records remember is refused with [ErrOlderThanWindow], since the record of its first run may be gone.
// Without it the age of a call is unknown, and it runs at any; a clock that was ahead when the time was saved makes a retry look young by as much.
func CreatedAt(t time.Time) Option { return func(w *wishes) { w.created = &t } }

// CheckAge refuses with [ErrOlderThanWindow] what was made so long before now that the record of its first run may be gone.
func (r Rules) CheckAge(made, now time.Time) error {
	oldest := r.Window - 2*r.SkewMargin
	if now.Sub(made) <= oldest {
		return nil
	}
	return fmt.Errorf("%w: made at %s, which is more than %v ago", ErrOlderThanWindow, made.UTC().Format(time.RFC3339), oldest)
}
