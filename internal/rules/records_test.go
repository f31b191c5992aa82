package rules_test

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file builds the records of the tables.

func windowOf(d time.Duration) change { return func(r *store.Record) { r.Window = d } }

type change func(*store.Record)

func with(rec store.Record, changes ...change) store.Record {
	rec = rec.Clone()
	for _, c := range changes {
		c(&rec)
	}
	return rec
}

// claimedBefore is what any record has in common whose first attempt was half an hour ago.
func claimedBefore(mode store.Mode) store.Record {
	at := ago(30 * time.Minute)
	return store.Record{
		Schema: store.SchemaVersion, Key: key, Fingerprint: requestA, Mode: mode,
		Revision: "r1", Owner: "own", Fence: at.UnixMilli(), Attempt: 1, Window: window,
		LockedUntil: at.Add(lease), OwnerWroteAt: at, FirstAttemptAt: at, CreatedAt: at, ClaimedAt: at,
	}
}

func running(mode store.Mode) store.Record {
	r := claimedBefore(mode)
	r.State, r.OwnerWroteAt, r.LockedUntil = store.StateInProgress, ago(10*time.Second), in(50*time.Second)
	return r
}

func abandoned(mode store.Mode) store.Record {
	return with(running(mode), leaseEnded(skewMargin+time.Millisecond))
}

func retryable() store.Record {
	r := claimedBefore(store.RerunUnlessBegun)
	r.State, r.Reason, r.AttentionAt, r.ExpiresAt = store.StateRetryable,
		"boom", in(attentionAfter-time.Hour), in(window-time.Hour)
	return r
}

// halfDone has finished the step reserve.
func halfDone() store.Record {
	r := retryable()
	r.Marks = []store.Mark{{Step: "reserve", At: ago(time.Minute), State: store.StepFinished, Text: "h1"}}
	r.Labels, r.ExpiresAt = map[string]string{"amount": "12.00"}, time.Time{}
	return r
}

func settledRetryable() store.Record {
	return with(retryable(), func(r *store.Record) {
		r.Mode, r.NeedsAttention, r.AttentionAt, r.FirstAttemptAt, r.ExpiresAt = store.Reconcile,
			store.AttentionUnknown, ago(time.Hour), time.Time{}, time.Time{}
	})
}

func unknown(mode store.Mode) store.Record {
	r := claimedBefore(mode)
	r.State, r.Reason, r.NeedsAttention, r.AttentionAt = store.StateUnknown,
		"timed out", store.AttentionUnknown, ago(20*time.Minute)
	return r
}

func completed() store.Record {
	r := claimedBefore(store.RerunUnlessBegun)
	r.State, r.Result, r.ExpiresAt = store.StateCompleted,
		&store.Result{Status: 200, Body: []byte(`{"id":1}`)}, in(window-time.Hour)
	return r
}

// sending carries one message; an override has raised the number that its id contains.
func sending() store.Record {
	return with(completed(), func(r *store.Record) {
		r.ExpiresAt = time.Time{}
		r.Result.Outgoing, r.Outgoing, r.ReplyEpoch = []store.Outgoing{
			{To: "replies", ID: "m1", Body: []byte("paid"), Attributes: map[string]string{"a": "b"}},
		}, 1, 1
	})
}

func failed() store.Record {
	r := claimedBefore(store.RerunUnlessBegun)
	r.State, r.Reason, r.ExpiresAt = store.StateFailed, "declined", in(window-time.Hour)
	return r
}

// expire gives the last moment at which the record counts as expired, margin included.
func expire(r store.Record) store.Record { r.ExpiresAt = ago(skewMargin); return r }

func doubtful(r *store.Record)      { r.MayHaveEffect = true }
func transactional(r *store.Record) { r.Transactional = true }
func forgotten(r *store.Record) {
	r.ReplyEpoch++
	r.Fingerprint, r.MayHaveEffect, r.FirstAttemptAt = "", true, time.Time{}
}

func exhausted(r *store.Record) {
	r.NeedsAttention, r.AttentionAt = store.AttentionExhausted, ago(time.Hour)
}

func waitedUntil(before time.Duration) change {
	return func(r *store.Record) { r.AttentionAt = ago(before) }
}

func attempt(n int) change { return func(r *store.Record) { r.Attempt = n } }
func marks(ms []store.Mark) change {
	return func(r *store.Record) { r.Marks = ms }
}

func tried(before time.Duration) change {
	return func(r *store.Record) { r.FirstAttemptAt = ago(before) }
}

func leaseEnded(before time.Duration) change {
	return func(r *store.Record) { r.LockedUntil, r.OwnerWroteAt = ago(before), ago(before+lease) }
}

// A record whose generation was raised never expires.
func generation(n int) change {
	return func(r *store.Record) { r.Generation, r.ExpiresAt = n, time.Time{} }
}

func taker(takenBy string) string { return strings.TrimPrefix(takenBy, rules.Voiding) }

func takenFor(left time.Duration) change {
	return func(r *store.Record) { r.TakenBy, r.TakenUntil, r.Questions = "rec", in(left), 1 }
}
