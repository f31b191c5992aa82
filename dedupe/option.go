package dedupe

import (
	"cmp"
	"time"
)

// An Option changes one call of [Do].
type Option func(*callOptions)

type callOptions struct {
	created   *time.Time
	wait      time.Duration
	messageID string
	labels    map[string]string
}

// MessageID names the queue message that the call is for. If the message has used up its attempts and its delete is
// lost, it gets [ErrExhausted] again instead of new attempts.
func MessageID(id string) Option { return func(o *callOptions) { o.messageID = id } }

// Labels describe the request to people and to finders, for example with its amount and account.
// They are stored as plain text for as long as the record: see [StatusOf].
//
// A label may hold any text, and never stops an operation. The record has room for 256 bytes of names and values.
// Beyond that, the longest labels are shortened or left out. Invalid UTF-8 and NUL become question marks.
// A label that was changed has "…" after its name, and the name "…" alone stands for those that were left out.
// A finder gets none of these labels, so a person must answer in its place.
func Labels(labels map[string]string) Option { return func(o *callOptions) { o.labels = labels } }

// CreatedAt keeps an old operation from running again after its record has expired. If it has no record, and is older
// than the window or than 29 days, Do refuses it with [ErrOlderThanWindow]. With its record, it is handled as usual.
// A record that another call has made after that age does not count, until a step of it may have taken effect, or a
// person has allowed its retry.
//
// Save the time with the key, and pass the same time on every attempt.
// A time from a fast clock makes the operation look younger than it is.
// Without this option, a call of any age runs.
func CreatedAt(t time.Time) Option { return func(o *callOptions) { o.created = &t } }

// Wait makes Do wait for a running attempt before it returns [ErrInProgress]. Zero means one second, and a negative
// value means no wait.
//
// If that attempt completes, Do returns its result. If it ends retryable, Do runs fn, although under [AtLeastOnce] the
// attempt may have had its effect. Do polls with a back-off from 100 ms, and each poll costs a claim.
func Wait(atMost time.Duration) Option {
	return func(o *callOptions) { o.wait = cmp.Or(atMost, time.Second) }
}
