package rules

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/store"
)

// This file says who may go on with the work of another worker. That worker may be another version of the program,
// with another recovery or handler. It may also read another source, and pay at another provider.
//
// The record holds what the rules need to tell them apart: Mode, Handler, Source and KeyExpiresAt.

// Reasons that keep a claim from running. Each begins with a code, which is part of the stored format.
const (
	reasonKeyless = "key_not_relied_on: only its key protects an earlier attempt, " +
		"and this worker's recovery does not rely on keys"
	reasonJob = "job_over_steps: a Job would repeat the steps that were begun; " +
		"deploy the handler with those steps again"
	reasonPlain = "steps_not_vouched_for: its steps were begun by another kind of handler or recovery; " +
		"deploy that again, or allow a retry if the present handler has the same steps"
)

// needsItsKey reports whether only the provider's memory of a key keeps a rerun from repeating an effect.
func needsItsKey(rec *store.Record) bool { return rec.MayHaveEffect && !rec.KeyExpiresAt.IsZero() }

// whyKeyIsNoProtection says why the provider might not recognise this claim's request as a repeat, or returns "".
func (m *machine) whyKeyIsNoProtection(rec *store.Record, e Claim) string {
	// A doubt without a mark would pass to the handler's first step, which may be another one and have a finder.
	keyedStep := e.KeyedStep && interrupted(rec) >= 0
	switch {
	case m.providerForgot(rec.MayHaveEffect):
		return ReasonForgotten
	case needsItsKey(rec) && m.DownstreamMemory <= 0 && !keyedStep:
		return reasonKeyless
	}
	return ""
}

// whyStepsWouldRepeat says why this claim's handler must not run over the steps that were begun, or returns "".
//
// Only a handler that calls a finished step is spared its effect. A Job calls none. Whether a plain handler does shows
// only afterwards, so it may follow only another plain handler.
func whyStepsWouldRepeat(rec *store.Record, e Claim) string {
	switch {
	case !rec.HalfDone() && interrupted(rec) < 0:
		return ""
	case e.Job:
		return reasonJob
	case e.Handler == store.HandlerPlain && rec.Handler != store.HandlerPlain:
		return reasonPlain
	}
	return ""
}

// passOn disallows a claim, and leaves the operation to another version of the worker, as in a rolling deploy.
// The attempt counts, so the operation reaches a person if no such worker comes.
func (m *machine) passOn(next *store.Record, why string) Decision {
	next.Attempt++
	d := m.countedRelease(next, why, 0)
	if d.Outcome == outcome.Applied {
		d.Outcome = outcome.NotAllowed
		d.Why = why
	}
	return d
}

// MayAnswer reports whether a reconciler for source may answer for the record's interrupted step.
// keyed says that its answer relies on the step's key, and asks nobody.
//
// The finder of another source may know another provider, and would truthfully find nothing.
// A key that went out as a reference is no idempotency key, and a finder need not see an idempotency key.
func MayAnswer(rec *store.Record, source string, keyed bool) bool {
	reliesOnKey := !rec.KeyExpiresAt.IsZero()
	return rec.Source == source && reliesOnKey == keyed
}

// IsCall reports whether the interrupted step is all that the operation consists of. Only then may a reconciler
// complete it: any other handler has code after its step. After a rollback, a Call can meet a longer handler's steps.
func IsCall(rec *store.Record) bool {
	return rec.Handler == store.HandlerCall && len(rec.Marks) == 1 && rec.Marks[0].Step == rec.Key.Operation
}

// DisallowedJob reports whether the last claim was disallowed because its handler is a Job.
func DisallowedJob(rec *store.Record) bool { return disallowedFor(rec, reasonJob) }

// DisallowedPlain reports whether the last claim was disallowed because its handler may lack the steps that were begun.
// [ActionAllowRetry] lets such a handler run.
func DisallowedPlain(rec *store.Record) bool { return disallowedFor(rec, reasonPlain) }

func disallowedFor(rec *store.Record, reason string) bool {
	return rec.State == store.StateRetryable && len(rec.Marks) > 0 && hasCodeOf(rec, reason)
}

// hasCodeOf compares only the codes, so that a later version may word a reason differently.
func hasCodeOf(rec *store.Record, reason string) bool {
	code, _, _ := strings.Cut(reason, " ")
	return strings.HasPrefix(rec.Reason, code)
}

// LostItsKey reports whether a claim has made the outcome unknown, because a key would not have protected its run.
func LostItsKey(rec *store.Record) bool {
	return rec.State == store.StateUnknown &&
		(hasCodeOf(rec, reasonKeyless) || rec.Reason == ReasonForgotten)
}

// providerForgot reports whether the provider may have forgotten the key of an attempt that may have had an effect.
// The record's own date counts too, so that deploying another recovery repeats nothing.
func (m *machine) providerForgot(mayHaveEffect bool) bool {
	over := func(t time.Time) bool { return !t.IsZero() && m.now.After(t) }
	return mayHaveEffect && (over(m.rec.KeyExpiresAt) || over(m.keyExpiry(m.rec.FirstAttemptAt)))
}

// keyExpiry returns until when the caller's provider remembers a key that it first saw at t.
// It is zero if the caller does not rely on keys.
func (m *machine) keyExpiry(t time.Time) time.Time {
	if m.DownstreamMemory <= 0 || t.IsZero() {
		return time.Time{}
	}
	return t.Add(m.DownstreamMemory).Truncate(time.Millisecond)
}

// keyExpiryOf returns until when its key protects a step that begins now, among steps with finders.
// It is zero for a step that relies on its finder.
func (m *machine) keyExpiryOf(e Begin) time.Time {
	if e.KeyMemory <= 0 {
		return time.Time{}
	}
	return m.after(e.KeyMemory)
}
