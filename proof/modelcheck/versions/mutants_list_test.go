package versions_test

import (
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	model "github.com/claimonce/claimonce/proof/modelcheck/versions"
	"github.com/claimonce/claimonce/store"
)

// callMutants break the rule that a reconciler completes only a Call.
func callMutants() []mutant {
	call := version(model.LookUp, model.Call)
	return []mutant{
		{
			name: "a reconciler completes any handler", breaks: model.NoCodeSkipped,
			world: among(version(model.LookUp, model.OneStep)),
			step:  before(func(rec *store.Record, _ *rules.Resolve) { rec.Recovery.HandlerKind = store.HandlerCall }),
		},
		{
			name: "a reconciler completes a Call that has met a second step", breaks: model.NoCodeSkipped,
			world: among(call, version(model.LookUp, model.TwoSteps)),
			step: before(func(rec *store.Record, e *rules.Resolve) {
				if e.To == store.StateCompleted && len(rec.Steps) > 1 {
					rec.Steps = rec.Steps[:1]
				}
			}),
		},
		{
			name: "a reconciler completes a Call that has met another step", breaks: model.NoCodeSkipped,
			world: among(call, version(model.LookUp, model.Renamed)),
			step: before(func(rec *store.Record, e *rules.Resolve) {
				if e.To == store.StateCompleted && len(rec.Steps) == 1 {
					rec.Steps[0].Name = rec.Key.Operation
				}
			}),
		},
		{
			name: "a record stays a Call after its handler has grown", breaks: model.NoCodeSkipped,
			world: among(call, version(model.LookUp, model.TwoSteps)),
			step: after[rules.Claim](func(rec, next *store.Record, _ time.Time) {
				if rec.Recovery.HandlerKind == store.HandlerCall {
					next.Recovery.HandlerKind = rec.Recovery.HandlerKind
				}
			}),
		},
	}
}

// sourceMutants break the rule that a consumer asks only about its own records.
func sourceMutants() []mutant {
	call := version(model.LookUp, model.Call)
	two := among(call, neighbour(call))
	// A consumer renames its source, and a neighbour takes the old name.
	renamed, successor := call, neighbour(call)
	renamed.Source = "refunds-2"
	successor.Source = call.Source
	nameReused := among(version(model.AtMostOnce, model.Call), renamed, successor)
	return []mutant{
		{
			name: "a reconciler asks about another source's record", breaks: model.Once, world: two,
			step: before(func(rec *store.Record, e *rules.Take) { e.Source = rec.Recovery.Source }),
		},
		{
			name: "a message that reuses a key gives the right to ask", breaks: model.Once, world: two,
			step: before(func(rec *store.Record, e *rules.Claim) {
				if rec.State == store.StateUnknown {
					e.Fingerprint = rec.Fingerprint
				}
			}),
		},
		{
			name: "a record keeps the source of its first claim", breaks: model.Once, world: nameReused,
			step: after[rules.Claim](func(rec, next *store.Record, _ time.Time) {
				if rec.Recovery.Source != "" {
					next.Recovery.Source = rec.Recovery.Source
				}
			}),
		},
	}
}

// keyMutants break the rule that only those who rely on a key touch a doubt that only the key protects.
func keyMutants() []mutant {
	finderAndKey := among(version(model.LookUp, model.Call), version(model.LookUpKeyedRefund, model.Call))
	return []mutant{
		{
			name: "a claim without keys reruns a step that only its key protects", breaks: model.Once,
			world: among(version(model.SameKey, model.Call), version(model.LookUp, model.Call)),
			step:  before(func(_ *store.Record, e *rules.Claim) { e.KeyedStep = true }),
		},
		{
			name: "one keyed step covers a doubt without a mark", breaks: model.Once,
			world: model.World{Versions: []model.Version{
				version(model.AtLeastOnce, model.Job), version(model.SameKey, model.Call),
				version(model.LookUpKeyedRefund, model.BookFirst), version(model.LookUpKeyedBook, model.BookFirst),
			}, Attempts: 4},
			step: func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
				e, ok := ev.(rules.Claim)
				if ok && e.KeyedStep && rec.InDoubt() && !rec.Downstream.KeyExpiresAt.IsZero() {
					r.DownstreamMemory = 12 * time.Hour // as if it relied on every key
				}
				return r.Step(&rec, ev, now)
			},
		},
		{
			name: "a finder answers for an idempotency key", breaks: model.Once, world: finderAndKey,
			step: before(func(rec *store.Record, e *rules.Take) {
				e.Keyed = e.Keyed || !rec.Downstream.KeyExpiresAt.IsZero()
			}),
		},
		{
			name: "a reference is trusted as an idempotency key", breaks: model.Once, world: finderAndKey,
			step: before(func(rec *store.Record, e *rules.Take) {
				e.Keyed = e.Keyed && !rec.Downstream.KeyExpiresAt.IsZero()
			}),
		},
		{
			name: "a finder answers for a step of AtMostOnce", breaks: model.Once,
			world: among(version(model.AtMostOnce, model.Call), version(model.LookUp, model.Call)),
			step: after[rules.Release](func(_, next *store.Record, _ time.Time) {
				next.Recovery.Mode = store.RerunUnlessBegun
			}),
		},
	}
}

// keyDateMutants break the rules that write and read KeyExpiresAt.
func keyDateMutants() []mutant {
	sameKey, lookUp := version(model.SameKey, model.Call), version(model.LookUp, model.Call)
	keyed := version(model.LookUpKeyedRefund, model.Call)
	ageing := among(keyed)
	ageing.Slow = true
	return []mutant{
		{
			name: "a claim does not say that it relies on keys", breaks: model.Once, world: among(sameKey, lookUp),
			step: after[rules.Claim](func(_, next *store.Record, _ time.Time) {
				next.Downstream.KeyExpiresAt = time.Time{}
			}),
		},
		{
			name: "Begin does not say that its step relies on its key", breaks: model.Once, world: among(keyed, lookUp),
			step: before(func(_ *store.Record, e *rules.Begin) { e.KeyMemory = 0 }),
		},
		{
			name: "Begin leaves the previous step's reliance on its key", breaks: model.Once,
			world: among(
				version(model.LookUpKeyedRefund, model.TwoSteps), version(model.LookUpKeyedBook, model.TwoSteps)),
			step: after[rules.Begin](func(rec, next *store.Record, _ time.Time) {
				if next.Downstream.KeyExpiresAt.IsZero() {
					next.Downstream.KeyExpiresAt = rec.Downstream.KeyExpiresAt
				}
			}),
		},
		{
			name: "Begin extends the life of a key in doubt", breaks: model.Once, world: ageing,
			step: after[rules.Begin](func(_, next *store.Record, now time.Time) {
				next.Downstream.KeyExpiresAt = now.Add(12 * time.Hour)
			}),
		},
		{
			name: "an answer drops the reliance on a key", breaks: model.Once, world: among(keyed, lookUp),
			step: before(func(_ *store.Record, e *rules.Resolve) { e.KeyExpiresAt = time.Time{} }),
		},
		{
			name: "a new attempt drops the reliance on a key", breaks: model.Once, world: among(sameKey, keyed, lookUp),
			step: after[rules.Claim](func(_, next *store.Record, _ time.Time) {
				if next.State == store.StateInProgress && next.Recovery.Mode == store.RerunUnlessBegun {
					next.Downstream.KeyExpiresAt = time.Time{}
				}
			}),
		},
		{
			name: "a claim relies on a key that the provider has forgotten", breaks: model.Once,
			world: among(sameKey, keyed),
			step: before(func(rec *store.Record, e *rules.Claim) {
				if e.KeyedStep {
					rec.Downstream.KeyExpiresAt = time.Time{}
				}
			}),
		},
	}
}

// crashMutants break the rules for the doubt that a crash leaves in mode Rerun.
func crashMutants() []mutant {
	call := among(version(model.SameKey, model.Call), version(model.LookUp, model.Call))
	steps := among(version(model.SameKey, model.OneStep), version(model.LookUp, model.OneStep))
	return []mutant{
		{
			name: "a crash in a Call leaves no doubt", breaks: model.Once, world: call,
			step: before(func(rec *store.Record, _ *rules.Claim) { rec.Recovery.Transactional = true }),
		},
		{
			name: "listing an abandoned Call leaves no doubt", breaks: model.Once, world: call,
			step: before(func(rec *store.Record, _ *rules.Take) { rec.Recovery.Transactional = true }),
		},
		{
			name: "a crash in an open step leaves no doubt", breaks: model.Once, world: steps,
			step: before(func(rec *store.Record, _ *rules.Claim) { dropOpenStep(rec) }),
		},
		{
			name: "listing an abandoned open step leaves no doubt", breaks: model.Once, world: steps,
			step: before(func(rec *store.Record, _ *rules.Take) { dropOpenStep(rec) }),
		},
		{
			name: "a crash does not mark the step of a Call", breaks: model.Once,
			world: among(version(model.SameKey, model.Call), version(model.SameKey, model.Renamed)),
			step: before(func(rec *store.Record, _ *rules.Claim) {
				if rec.Recovery.HandlerKind == store.HandlerCall {
					rec.Recovery.HandlerKind = store.HandlerPlain // Its crash leaves a doubt too, but no mark.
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

// errorMutants break the rules for the doubt that an error leaves or meets in mode Rerun.
func errorMutants() []mutant {
	sameKey, lookUp := version(model.SameKey, model.OneStep), version(model.LookUp, model.OneStep)
	// SameKey names the step of each doubt that it leaves. A doubt without a mark must come from another version.
	unmarkedDoubt := withOverride(among(version(model.AtMostOnce, model.Job), sameKey))
	unmarkedDoubt.Risk = model.BlindRetry
	asPlain := before(func(rec *store.Record, _ *rules.Release) { rec.Recovery.HandlerKind = store.HandlerPlain })
	return []mutant{
		{
			name: "an error before the first step leaves a doubt", breaks: model.NoFalseDoubt, world: among(sameKey),
			step: asPlain,
		},
		{
			name: "an error before the step of a Call leaves a doubt", breaks: model.NoFalseDoubt,
			world: among(version(model.SameKey, model.Call)), step: asPlain,
		},
		{
			name: "an error in an open step leaves no doubt", breaks: model.Once, world: among(sameKey, lookUp),
			step: after[rules.Release](func(rec, next *store.Record, _ time.Time) {
				next.Doubt = rec.Doubt
			}),
		},
		{
			name: "Permanent fails a step in doubt", breaks: model.FailedMeansNothing, world: among(sameKey),
			step: before(func(rec *store.Record, _ *rules.Fail) { rec.Doubt = store.DoubtNone }),
		},
		{
			name: "Permanent ends a handler of steps as if it were a Job", breaks: model.FailedMeansNothing,
			world: unmarkedDoubt,
			step:  before(func(rec *store.Record, _ *rules.Fail) { rec.Recovery.RepeatableJob = true }),
		},
	}
}

// firstStepMutants break the rule that a handler of steps marks its first one under SameKey.
func firstStepMutants() []mutant {
	// A crash still leaves a doubt, as it does for a plain handler. Only the step's name is missing.
	skipsMark := func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision {
		_, begins := ev.(rules.Begin)
		_, claims := ev.(rules.Claim)
		_, takes := ev.(rules.Take)
		unmarked := rec.State == store.StateInProgress && rec.Recovery.HandlerKind == store.HandlerSteps &&
			len(rec.Steps) == 0
		if unmarked && (begins || claims || takes) {
			rec.Recovery.HandlerKind = store.HandlerPlain
		}
		d := r.Step(&rec, ev, now)
		if unmarked && d.Write && (!claims || d.Outcome != outcome.Claimed) {
			d.Next.Recovery.HandlerKind = store.HandlerSteps
		}
		return d
	}
	sameKey := func(first, second model.Handler) model.World {
		return among(version(model.SameKey, first), version(model.SameKey, second))
	}
	return []mutant{
		{
			name: "a first step has no mark, and is renamed", breaks: model.Once,
			world: sameKey(model.OneStep, model.Renamed), step: skipsMark,
		},
		{
			name: "a first step has no mark, and another is put before it", breaks: model.Once,
			world: sameKey(model.OneStep, model.BookFirst), step: skipsMark,
		},
		{
			name: "a first step has no mark, and a Call inherits its doubt", breaks: model.Once,
			world: sameKey(model.Renamed, model.Call), step: skipsMark,
		},
	}
}

// vouchMutants break the rule that allow-retry vouches only for a plain handler that was refused.
func vouchMutants() []mutant {
	steps, plain := version(model.LookUp, model.TwoSteps), version(model.AtMostOnce, model.NoSteps)
	vouchesIf := func(applies func(*store.Record) bool) model.Step {
		return after[rules.Override](func(rec, next *store.Record, _ time.Time) {
			if applies(rec) {
				next.Recovery.HandlerKind = store.HandlerPlain
			}
		})
	}
	return []mutant{
		{
			name: "allow-retry vouches for a handler that nobody has seen", breaks: model.Once,
			world: withOverride(among(steps, plain)),
			step:  vouchesIf(func(rec *store.Record) bool { return len(rec.Steps) > 0 }),
		},
		{
			name: "allow-retry vouches for a plain handler after a Job was refused", breaks: model.Once,
			world: withOverride(among(steps, plain, version(model.AtMostOnce, model.Job))),
			step:  vouchesIf(rules.DisallowedJob),
		},
	}
}

// begunStepMutants break the rule that a handler without steps never runs over a begun step.
func begunStepMutants() []mutant {
	steps, job := version(model.LookUp, model.TwoSteps), version(model.AtMostOnce, model.Job)
	hides := func(states ...store.StepState) model.Step {
		return before(func(rec *store.Record, e *rules.Claim) {
			if e.Job {
				rec.Steps = without(rec.Steps, states...)
			}
		})
	}
	return []mutant{
		{
			name: "a Job runs over the steps of a plain handler", breaks: model.Once,
			world: among(version(model.AtMostOnce, model.TwoSteps), job),
			step:  before(func(_ *store.Record, e *rules.Claim) { e.Job = false }),
		},
		{
			name: "a plain handler runs over the steps of another kind", breaks: model.Once,
			world: among(steps, version(model.AtMostOnce, model.NoSteps)),
			step:  before(func(rec *store.Record, e *rules.Claim) { rec.Recovery.HandlerKind = e.Handler }),
		},
		{
			name: "a finished step does not count as begun", breaks: model.Once, world: among(steps, job),
			step: hides(store.StepCompleted),
		},
		{
			name: "a step in doubt does not count as begun", breaks: model.NoStepBypassed, world: among(steps, job),
			step: hides(store.StepInDoubt),
		},
	}
}

// expiryMutants let one kind of open work expire.
func expiryMutants() []mutant {
	w := among(version(model.SameKey, model.TwoSteps))
	w.Exhausts = true
	expires := func(listed, halfDone, inDoubt bool) model.Step {
		return after[rules.Release](func(_, next *store.Record, now time.Time) {
			if (next.Attention.Reasons != 0) == listed && next.HalfDone() == halfDone && next.InDoubt() == inDoubt {
				next.ExpiresAt = now.Add(rules.DefaultWindow)
			}
		})
	}
	return []mutant{
		{name: "a listed record expires", breaks: model.OpenWorkStays, world: w, step: expires(true, false, false)},
		{name: "a half-done record expires", breaks: model.OpenWorkStays, world: w, step: expires(false, true, false)},
		{name: "a record in doubt expires", breaks: model.OpenWorkStays, world: w, step: expires(false, false, true)},
		{
			name: "a record that no message comes for keeps its expiry", breaks: model.OpenWorkStays, world: w,
			step: after[rules.Take](func(rec, next *store.Record, _ time.Time) { next.ExpiresAt = rec.ExpiresAt }),
		},
	}
}
