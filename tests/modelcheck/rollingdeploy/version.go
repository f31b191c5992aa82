package rollingdeploy

import (
	"fmt"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file describes the versions of a program that the model checker mixes, as a rolling deploy would, to look for
// double payments. They differ in their recovery strategy and in their steps, the provider calls that a handler records
// with dedupe.Step.

// A Version is one deployed program. Its ReconcileGroup identifies its queue or service, and determines which
// reconcilers may resolve the records that this version claims.
type Version struct {
	Recovery       Recovery
	Handler        HandlerVariant
	ReconcileGroup string
	Request        string // hash of the message body; all versions receive the same key
	Provider       uint8
}

func (v Version) String() string {
	return fmt.Sprintf("[%v, %v, source %s, provider %d]", v.Recovery, v.Handler, v.ReconcileGroup, v.Provider)
}

// A Recovery models a dedupe.Recovery.
type Recovery uint8

// The recovery strategies. Void is a Lookup that first makes the provider reject the key permanently.
const (
	AtLeastOnce Recovery = iota
	AtMostOnce
	SameKey
	Lookup
	LookupKeyedRefund // reconcile.SameKey for the refund, and a lookup function for the booking
	LookupKeyedBook   // reconcile.SameKey for the booking, and a lookup function for the refund
	Void
)

func (r Recovery) String() string {
	return [...]string{
		"AtLeastOnce", "AtMostOnce", "SameKey", "Lookup", "Lookup with a keyed refund", "Lookup with a keyed booking",
		"Void",
	}[r]
}

// NeedsSteps reports whether the strategy protects only payments made inside a step. Such strategies depend on the
// downstream key that the step sends to the provider.
func (r Recovery) NeedsSteps() bool { return r >= SameKey }

func (r Recovery) hasLookups() bool { return r >= Lookup }

// mode tells the rules whether a handler may run again after a crash. With lookups, a started step must be resolved
// first.
func (r Recovery) mode() store.RecoveryMode {
	switch {
	case r == AtMostOnce:
		return store.NoRerun
	case r.hasLookups():
		return store.RerunUnlessStarted
	}
	return store.Rerun
}

// reliesOnKey reports whether the strategy retries step s with the same idempotency key and expects the provider to
// deduplicate the request.
func (r Recovery) reliesOnKey(s stepID) bool {
	return r == SameKey || r == LookupKeyedRefund && s.effect() == refunding ||
		r == LookupKeyedBook && s.effect() == booking
}

// A HandlerVariant is the handler that a version runs. Every variant pays the same refund, and some also book it. All
// but a Call have code after their last step, so finding the payment at the provider does not prove that they have
// finished.
type HandlerVariant uint8

// The handlers. Job is a consumer.Job, which has no steps. Call is a consumer.Call, which is exactly one step.
const (
	Job       HandlerVariant = iota
	NoSteps                  // a general handler (consumer.JSON) that pays outside any step
	Call                     // a single step named after the operation
	OneStep                  // a consumer.JSON with the same single step as Call
	TwoSteps                 // OneStep followed by a booking step
	Renamed                  // OneStep with its step renamed
	BookFirst                // TwoSteps in reverse order
)

func (h HandlerVariant) String() string {
	return [...]string{"Job", "no steps", "Call", "one step", "two steps", "renamed step", "booking first"}[h]
}

// HasSteps reports whether the handler's effects are in steps.
func (h HandlerVariant) HasSteps() bool { return h >= Call }

// steps returns the handler's steps in order, padded with noStep.
func (h HandlerVariant) steps() [maxSteps + 1]stepID {
	return [...][maxSteps + 1]stepID{
		Call: {refund}, OneStep: {refund}, TwoSteps: {refund, book}, Renamed: {pay}, BookFirst: {book, refund},
	}[h]
}

const maxSteps = 2

// A stepID identifies a step by name.
type stepID uint8

const (
	noStep stepID = iota
	refund        // also the operation's name
	pay
	book
	stepCount
)

func (s stepID) String() string { return [stepCount]string{"", "refund", "pay", "book"}[s] }

func stepNamed(name string) stepID {
	for s := range stepCount {
		if s.String() == name {
			return s
		}
	}
	panic("no handler has the step " + name)
}

// An effectKind is something that must not happen twice, whatever its step is called.
type effectKind uint8

const (
	refunding effectKind = iota
	booking
	effectCount
)

func (s stepID) effect() effectKind {
	if s == book {
		return booking
	}
	return refunding
}

// handlerKind returns what the client stores about the version's handler. The client cannot see whether a general
// handler uses steps, so it infers the kind from the recovery strategy: HandlerSteps means that all effects must be in
// steps, and HandlerPlain that they need not be.
func (v Version) handlerKind() store.HandlerKind {
	switch {
	case v.Handler == Call:
		return store.HandlerCall
	case v.Recovery.NeedsSteps():
		return store.HandlerSteps
	}
	return store.HandlerPlain
}

// rules returns the rules of the version's client.
func (v Version) rules() rules.Rules {
	r := commonRules()
	if v.Recovery == SameKey {
		r.DownstreamKeyTTL = keyTTL
	}
	return r
}

// commonRules returns the rules that all versions share. They allow only two attempts so that even a short history can
// exhaust them; see [Scenario].Exhausts.
func commonRules() rules.Rules {
	return rules.Rules{
		Window: window, Lease: lease, MaxClockSkew: time.Second, MaxAttempts: 2, AttentionAfter: attentionAfter,
	}
}

// hasStep reports whether the version's handler includes step s.
func (v Version) hasStep(s stepID) bool {
	steps := v.Handler.steps()
	return s != noStep && slices.Contains(steps[:], s)
}
