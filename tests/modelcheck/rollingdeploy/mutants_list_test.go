package rollingdeploy_test

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck/rollingdeploy"
)

// callMutants break the rule that a reconciler completes only a Call.
func callMutants() []mutant {
	call := version(rollingdeploy.Lookup, rollingdeploy.Call)
	return []mutant{
		{
			name: "a reconciler completes any handler", breaks: rollingdeploy.NoCodeSkipped,
			scenario: mixOf(version(rollingdeploy.Lookup, rollingdeploy.OneStep)),
			step: before(func(rec *store.Record, _ *rules.Resolve) {
				rec.Recovery.HandlerKind = store.HandlerCall
			}),
		},
		{
			name: "a reconciler completes a Call whose record has two steps", breaks: rollingdeploy.NoCodeSkipped,
			scenario: mixOf(call, version(rollingdeploy.Lookup, rollingdeploy.TwoSteps)),
			step: before(func(rec *store.Record, e *rules.Resolve) {
				if e.To == store.StateCompleted && len(rec.Steps) > 1 {
					rec.Steps = rec.Steps[:1]
				}
			}),
		},
		{
			name: "a reconciler completes a Call based on a different step", breaks: rollingdeploy.NoCodeSkipped,
			scenario: mixOf(call, version(rollingdeploy.Lookup, rollingdeploy.Renamed)),
			step: before(func(rec *store.Record, e *rules.Resolve) {
				if e.To == store.StateCompleted && len(rec.Steps) == 1 {
					rec.Steps[0].Name = rec.Key.Operation
				}
			}),
		},
		{
			name: "a record stays a Call after its handler gains a step", breaks: rollingdeploy.NoCodeSkipped,
			scenario: mixOf(call, version(rollingdeploy.Lookup, rollingdeploy.TwoSteps)),
			step: after[rules.Claim](func(rec, next *store.Record, _ time.Time) {
				if rec.Recovery.HandlerKind == store.HandlerCall {
					next.Recovery.HandlerKind = rec.Recovery.HandlerKind
				}
			}),
		},
	}
}

// reconcileGroupMutants break the rule that a consumer looks up only its own records.
func reconcileGroupMutants() []mutant {
	call := version(rollingdeploy.Lookup, rollingdeploy.Call)
	two := mixOf(call, neighbor(call))
	// A consumer renames its source, and a different consumer reuses the old name.
	renamed, successor := call, neighbor(call)
	renamed.ReconcileGroup = "refunds-2"
	successor.ReconcileGroup = call.ReconcileGroup
	nameReused := mixOf(version(rollingdeploy.AtMostOnce, rollingdeploy.Call), renamed, successor)
	return []mutant{
		{
			name: "a reconciler looks up another source's record", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: two,
			step: before(func(rec *store.Record, e *rules.BeginReconcile) {
				e.ReconcileGroup = rec.Recovery.ReconcileGroup
			}),
		},
		{
			name: "a different request with the same key permits a lookup", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: two,
			step: before(func(rec *store.Record, e *rules.Claim) {
				if rec.State == store.StateUnknown {
					e.Fingerprint = rec.Fingerprint
				}
			}),
		},
		{
			name: "a record keeps the source of its first claim", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: nameReused,
			step: after[rules.Claim](func(rec, next *store.Record, _ time.Time) {
				if rec.Recovery.ReconcileGroup != "" {
					next.Recovery.ReconcileGroup = rec.Recovery.ReconcileGroup
				}
			}),
		},
	}
}

// keyMutants break the rule that an unknown outcome protected only by an idempotency key may be retried or resolved
// only by a version that also relies on that key.
func keyMutants() []mutant {
	lookupAndKey := mixOf(version(rollingdeploy.Lookup, rollingdeploy.Call),
		version(rollingdeploy.LookupKeyedRefund, rollingdeploy.Call))
	return []mutant{
		{
			name:   "a claim without keys reruns a step that only its key protects",
			breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(version(rollingdeploy.SameKey, rollingdeploy.Call),
				version(rollingdeploy.Lookup, rollingdeploy.Call)),
			step: before(func(_ *store.Record, e *rules.Claim) { e.StepReliesOnKey = true }),
		},
		{
			name:   "one keyed step covers an unknown outcome without a step record",
			breaks: rollingdeploy.EffectAtMostOnce,
			scenario: rollingdeploy.Scenario{Versions: []rollingdeploy.Version{
				version(rollingdeploy.AtLeastOnce, rollingdeploy.Job),
				version(rollingdeploy.SameKey, rollingdeploy.Call),
				version(rollingdeploy.LookupKeyedRefund, rollingdeploy.BookFirst),
				version(rollingdeploy.LookupKeyedBook, rollingdeploy.BookFirst),
			}, Attempts: 4},
			step: func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
				e, ok := ev.(rules.Claim)
				if ok && e.StepReliesOnKey && rec.HasUnknownOutcome() && !rec.Downstream.KeyExpiresAt.IsZero() {
					r.DownstreamKeyTTL = 12 * time.Hour // as if it relied on every key
				}
				return r.Apply(&rec, ev, now)
			},
		},
		{
			name: "a lookup function resolves a step that relies on its key", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: lookupAndKey,
			step: before(func(rec *store.Record, e *rules.BeginReconcile) {
				e.ReliesOnKey = e.ReliesOnKey || !rec.Downstream.KeyExpiresAt.IsZero()
			}),
		},
		{
			name: "a reference is trusted as an idempotency key", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: lookupAndKey,
			step: before(func(rec *store.Record, e *rules.BeginReconcile) {
				e.ReliesOnKey = e.ReliesOnKey && !rec.Downstream.KeyExpiresAt.IsZero()
			}),
		},
		{
			name: "a lookup function resolves an AtMostOnce step", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(version(rollingdeploy.AtMostOnce, rollingdeploy.Call),
				version(rollingdeploy.Lookup, rollingdeploy.Call)),
			step: after[rules.ReleaseClaim](func(_, next *store.Record, _ time.Time) {
				next.Recovery.Mode = store.RerunUnlessStarted
			}),
		},
	}
}

// keyExpiryMutants break the rules that write and read KeyExpiresAt.
func keyExpiryMutants() []mutant {
	sameKey, lookup := version(rollingdeploy.SameKey, rollingdeploy.Call),
		version(rollingdeploy.Lookup, rollingdeploy.Call)
	keyed := version(rollingdeploy.LookupKeyedRefund, rollingdeploy.Call)
	ageing := mixOf(keyed)
	ageing.Slow = true
	return []mutant{
		{
			name: "a claim does not record that it relies on keys", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(sameKey, version(rollingdeploy.AtLeastOnce, rollingdeploy.Call)),
			step: after[rules.Claim](func(_, next *store.Record, _ time.Time) {
				next.Downstream.KeyExpiresAt = time.Time{}
			}),
		},
		{
			name: "StartStep does not record that its step relies on its key", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(keyed, lookup),
			step:     before(func(_ *store.Record, e *rules.StartStep) { e.KeyTTL = 0 }),
		},
		{
			name: "StartStep keeps the previous step's reliance on its key", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(
				version(rollingdeploy.LookupKeyedRefund, rollingdeploy.TwoSteps),
				version(rollingdeploy.LookupKeyedBook, rollingdeploy.TwoSteps)),
			step: after[rules.StartStep](func(rec, next *store.Record, _ time.Time) {
				if next.Downstream.KeyExpiresAt.IsZero() {
					next.Downstream.KeyExpiresAt = rec.Downstream.KeyExpiresAt
				}
			}),
		},
		{
			name: "StartStep extends the key TTL of an in-doubt step", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: ageing,
			step: after[rules.StartStep](func(_, next *store.Record, now time.Time) {
				next.Downstream.KeyExpiresAt = now.Add(12 * time.Hour)
			}),
		},
		{
			name: "a resolution drops the reliance on a key", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(keyed, lookup),
			step:     before(func(_ *store.Record, e *rules.Resolve) { e.KeyExpiresAt = time.Time{} }),
		},
		{
			name: "a new attempt drops the reliance on a key", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(sameKey, keyed, lookup),
			step: after[rules.Claim](func(_, next *store.Record, _ time.Time) {
				if next.State == store.StateInProgress && next.Recovery.Mode == store.RerunUnlessStarted {
					next.Downstream.KeyExpiresAt = time.Time{}
				}
			}),
		},
		{
			name: "a claim relies on a key that the provider has forgotten", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(sameKey, keyed),
			step: before(func(rec *store.Record, e *rules.Claim) {
				if e.StepReliesOnKey {
					rec.Downstream.KeyExpiresAt = time.Time{}
				}
			}),
		},
	}
}

// crashMutants break the rules that record an unknown outcome after a crash in Rerun mode.
func crashMutants() []mutant {
	call := mixOf(version(rollingdeploy.SameKey, rollingdeploy.Call), version(rollingdeploy.Lookup, rollingdeploy.Call))
	steps := mixOf(version(rollingdeploy.SameKey, rollingdeploy.OneStep),
		version(rollingdeploy.Lookup, rollingdeploy.OneStep))
	return []mutant{
		{
			name: "a crashed Call is assumed unpaid", breaks: rollingdeploy.EffectAtMostOnce, scenario: call,
			step: before(func(rec *store.Record, _ *rules.Claim) { rec.Recovery.Transactional = true }),
		},
		{
			name: "an abandoned Call is assumed unpaid", breaks: rollingdeploy.EffectAtMostOnce, scenario: call,
			step: before(func(rec *store.Record, _ *rules.BeginReconcile) { rec.Recovery.Transactional = true }),
		},
		{
			name: "a crashed step is assumed unpaid", breaks: rollingdeploy.EffectAtMostOnce, scenario: steps,
			step: before(func(rec *store.Record, _ *rules.Claim) { dropOpenStep(rec) }),
		},
		{
			name: "an abandoned step is assumed unpaid", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: steps,
			step:     before(func(rec *store.Record, _ *rules.BeginReconcile) { dropOpenStep(rec) }),
		},
		{
			name: "a crash does not record the step of a Call", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(version(rollingdeploy.SameKey, rollingdeploy.Call),
				version(rollingdeploy.SameKey, rollingdeploy.Renamed)),
			step: before(func(rec *store.Record, _ *rules.Claim) {
				if rec.Recovery.HandlerKind == store.HandlerCall {
					// A crash in a plain handler also leaves an unknown outcome, but no step record.
					rec.Recovery.HandlerKind = store.HandlerPlain
				}
			}),
		},
	}
}

func dropOpenStep(rec *store.Record) {
	if rec.State == store.StateInProgress && rec.Recovery.Mode == store.Rerun {
		rec.Steps = without(rec.Steps, store.StepStarted)
	}
}

// errorMutants break the rules for when a handler error creates or preserves an unknown outcome in Rerun mode.
func errorMutants() []mutant {
	sameKey, lookup := version(rollingdeploy.SameKey, rollingdeploy.OneStep),
		version(rollingdeploy.Lookup, rollingdeploy.OneStep)
	asPlain := before(func(rec *store.Record, _ *rules.ReleaseClaim) { rec.Recovery.HandlerKind = store.HandlerPlain })
	return []mutant{
		{
			name: "an error before the first step leaves an unknown outcome", breaks: rollingdeploy.NoFalseDoubt,
			scenario: mixOf(sameKey),
			step:     asPlain,
		},
		{
			name: "an error before the step of a Call leaves an unknown outcome", breaks: rollingdeploy.NoFalseDoubt,
			scenario: mixOf(version(rollingdeploy.SameKey, rollingdeploy.Call)), step: asPlain,
		},
		{
			name: "a step that returns a plain error is assumed unpaid", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(sameKey, lookup),
			step: after[rules.ReleaseClaim](func(rec, next *store.Record, _ time.Time) {
				next.UnknownEffect = rec.UnknownEffect
			}),
		},
		{
			name: "Permanent fails a step in doubt", breaks: rollingdeploy.FailedMeansNothing, scenario: mixOf(sameKey),
			step: before(func(rec *store.Record, _ *rules.FailPermanently) {
				rec.UnknownEffect = store.UnknownEffectNone
			}),
		},
	}
}

// firstStepMutants break the rule that a step-based handler records its first step under SameKey.
func firstStepMutants() []mutant {
	// A crash still leaves an unknown outcome, as it does for a plain handler. Only the step's name is missing.
	skipsStepRecord := func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
		_, begins := ev.(rules.StartStep)
		_, claims := ev.(rules.Claim)
		_, takes := ev.(rules.BeginReconcile)
		unrecorded := rec.State == store.StateInProgress && rec.Recovery.HandlerKind == store.HandlerSteps &&
			len(rec.Steps) == 0
		if unrecorded && (begins || claims || takes) {
			rec.Recovery.HandlerKind = store.HandlerPlain
		}
		d := r.Apply(&rec, ev, now)
		if unrecorded && d.Write && (!claims || d.Outcome != outcome.Claimed) {
			d.Next.Recovery.HandlerKind = store.HandlerSteps
		}
		return d
	}
	sameKey := func(first, second rollingdeploy.HandlerVariant) rollingdeploy.Scenario {
		return mixOf(version(rollingdeploy.SameKey, first), version(rollingdeploy.SameKey, second))
	}
	return []mutant{
		{
			name: "an unrecorded first step is renamed", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: sameKey(rollingdeploy.OneStep, rollingdeploy.Renamed), step: skipsStepRecord,
		},
		{
			name:     "a step is inserted before an unrecorded first step",
			breaks:   rollingdeploy.EffectAtMostOnce,
			scenario: sameKey(rollingdeploy.OneStep, rollingdeploy.BookFirst), step: skipsStepRecord,
		},
		{
			name:     "a Call inherits the unknown outcome of an unrecorded first step",
			breaks:   rollingdeploy.EffectAtMostOnce,
			scenario: sameKey(rollingdeploy.Renamed, rollingdeploy.Call), step: skipsStepRecord,
		},
	}
}

// retryMutants break the rule that allow-retry lets a plain handler take over started steps only if the claim of a
// plain handler was previously rejected.
func retryMutants() []mutant {
	steps, plain := version(rollingdeploy.Lookup, rollingdeploy.TwoSteps),
		version(rollingdeploy.AtMostOnce, rollingdeploy.NoSteps)
	vouchesIf := func(applies func(*store.Record) bool) rollingdeploy.ApplyFunc {
		return after[rules.OperatorOverride](func(rec, next *store.Record, _ time.Time) {
			if applies(rec) {
				next.Recovery.HandlerKind = store.HandlerPlain
			}
		})
	}
	return []mutant{
		{
			name: "allow-retry approves a handler that was never rejected", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: withOverride(mixOf(steps, plain)),
			step:     vouchesIf(func(rec *store.Record) bool { return len(rec.Steps) > 0 }),
		},
		{
			name:     "allow-retry approves a plain handler after a Job was rejected",
			breaks:   rollingdeploy.EffectAtMostOnce,
			scenario: withOverride(mixOf(steps, plain, version(rollingdeploy.AtMostOnce, rollingdeploy.Job))),
			step:     vouchesIf(rules.WasJobHandlerRejected),
		},
	}
}

// startedStepMutants break the rule that a handler without steps never runs once a step has been started.
func startedStepMutants() []mutant {
	steps, job := version(rollingdeploy.Lookup, rollingdeploy.TwoSteps),
		version(rollingdeploy.AtMostOnce, rollingdeploy.Job)
	hides := func(states ...store.StepState) rollingdeploy.ApplyFunc {
		return before(func(rec *store.Record, e *rules.Claim) {
			if e.IsJob {
				rec.Steps = without(rec.Steps, states...)
			}
		})
	}
	return []mutant{
		{
			name: "a Job ignores steps started by a plain handler", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(version(rollingdeploy.AtMostOnce, rollingdeploy.TwoSteps), job),
			step:     before(func(_ *store.Record, e *rules.Claim) { e.IsJob = false }),
		},
		{
			name: "a plain handler ignores the steps of a step-based handler", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(steps, version(rollingdeploy.AtMostOnce, rollingdeploy.NoSteps)),
			step:     before(func(rec *store.Record, e *rules.Claim) { rec.Recovery.HandlerKind = e.HandlerKind }),
		},
		{
			name: "a completed step does not count as started", breaks: rollingdeploy.EffectAtMostOnce,
			scenario: mixOf(steps, job),
			step:     hides(store.StepCompleted),
		},
		{
			name: "a step in doubt does not count as started", breaks: rollingdeploy.NoStepBypassed,
			scenario: mixOf(steps, job),
			step:     hides(store.StepUnknown),
		},
	}
}

// expiryMutants each let one kind of unresolved operation expire.
func expiryMutants() []mutant {
	w := mixOf(version(rollingdeploy.SameKey, rollingdeploy.TwoSteps))
	w.Exhausts = true
	expires := func(listed, partial, inDoubt bool) rollingdeploy.ApplyFunc {
		return after[rules.ReleaseClaim](func(_, next *store.Record, now time.Time) {
			if (next.Attention.Reasons != 0) == listed && next.Partial() == partial &&
				next.HasUnknownOutcome() == inDoubt {
				next.ExpiresAt = now.Add(rules.DefaultWindow)
			}
		})
	}
	return []mutant{
		{
			name: "a record that needs attention expires", breaks: rollingdeploy.UnresolvedStays, scenario: w,
			step: expires(true, false, false),
		},
		{
			name: "a partially completed record expires", breaks: rollingdeploy.UnresolvedStays, scenario: w,
			step: expires(false, true, false),
		},
		{
			name: "a record in doubt expires", breaks: rollingdeploy.UnresolvedStays, scenario: w,
			step: expires(false, false, true),
		},
		{
			name: "a record that is never redelivered keeps its expiry", breaks: rollingdeploy.UnresolvedStays,
			scenario: w,
			step: after[rules.BeginReconcile](func(rec, next *store.Record, _ time.Time) {
				next.ExpiresAt = rec.ExpiresAt
			}),
		},
	}
}
