package versions

import (
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// reconcile lets the reconciler of a version take the record, ask and answer.
//
// It is bolder than the real one, so that the rules alone must stop it: it tries to take every record for whose step
// it has a finder, and to complete every operation whose step it finds. Nothing happens between its take and its
// answer, because any write would discard the answer.
func (m *model) reconcile(s state, taking event) {
	v, rec := m.Versions[taking.version], m.entries[s.record]
	if !v.Recovery.hasFinders() || !rec.AwaitsFinder() {
		return
	}
	mark, _ := rec.Interrupted()
	asked := stepNamed(mark.Step)
	forgotten := v.Recovery.keyed(asked) && (now().After(mark.At.Add(memory)) || rec.Generation > 0)
	if !v.covers(asked) || forgotten {
		return
	}
	did, s := m.try(s, taking)
	if did.outcome != outcome.Applied {
		return
	}
	rec = m.entries[s.record]
	m.emit(did, m.unanswered(s))
	if strings.HasSuffix(rec.TakenBy, asker) { // Otherwise it has only listed the record.
		m.answer(s, taking.version, asked)
	}
}

// answer tries the answers of a reconciler that has taken the record.
func (m *model) answer(s state, version uint8, asked step) {
	v := m.Versions[version]
	answer := func(how verb) { m.ifApplied(s, event{verb: how, version: version}) }
	if v.Recovery.keyed(asked) {
		answer(runWithKey)
		return
	}
	// Completion is judged even if the finder finds nothing now, because a late request could change its answer.
	whole := s.lastKind == store.HandlerCall && asked == refund && !s.accounts[booking].protected
	did, next := m.try(s, event{verb: foundAll, version: version})
	if did.outcome == outcome.Applied && !whole {
		did.breaks = NoCodeSkipped
		m.emit(did, next)
	}
	if m.finds(s, v, asked) {
		answer(found)
		answer(foundAll)
	} else {
		answer(notFound)
		answer(voidedAndFailed) // The rules refuse it, unless the reconciler voids.
	}
}

// unanswered is the state after a reconciler that has taken the record has died.
func (m *model) unanswered(s state) state {
	rec := m.entries[s.record]
	if rec.withoutReconciler == 0 {
		left := rec.Clone()
		left.TakenBy = strings.Replace(left.TakenBy, asker, nobody, 1)
		rec.withoutReconciler = m.number(left)
	}
	s.record = rec.withoutReconciler
	return s
}

// finds asks the version's provider about each key that the step has had.
func (m *model) finds(s state, v Version, asked step) bool {
	keys := m.entries[s.record].DownstreamKeys(asked.String())
	if v.Recovery == Void { // The newest key is for the next attempt.
		keys = keys[1:]
	}
	return slices.ContainsFunc(keys, func(key string) bool {
		return s.accounts[asked.effect()].finds(v.Provider, m.key(key))
	})
}

// operate tries what a person can do. The person sees all effects at all providers, and answers truthfully.
func (m *model) operate(s state) {
	rec := m.entries[s.record]
	unrecorded := func(e effect) bool {
		// The steps of a completed record do not count, because a retry drops them.
		spared := rec.HalfDone() && slices.ContainsFunc(rec.Marks, func(mark store.Mark) bool {
			return mark.State == store.StepFinished && stepNamed(mark.Step).effect() == e
		})
		return s.accounts[e].happened && !spared
	}
	hidden := unrecorded(refunding) || unrecorded(booking)
	if !hidden {
		m.apply(s, event{verb: personRetryable})
		m.apply(s, event{verb: personFailed})
	}
	if mark, ok := rec.Interrupted(); ok && unrecorded(stepNamed(mark.Step).effect()) {
		m.apply(s, event{verb: personHappened})
	}
	if s.accounts[refunding].happened {
		m.apply(s, event{verb: personCompleted})
	}
	if s.overrides == m.Overrides {
		return
	}
	s.overrides++
	if !hidden || m.Risk == BlindRetry && rec.State != store.StateCompleted {
		m.allowRetry(s)
	}
	m.ifApplied(s, event{verb: dismiss})
	m.forget(s)
}

// ifApplied makes a move, unless the rules refuse it.
func (m *model) ifApplied(s state, e event) {
	if did, next := m.try(s, e); did.outcome == outcome.Applied {
		m.emit(did, next)
	}
}

// allowRetry lets the operation run again. A person who reads that a plain handler was refused vouches for its steps.
func (m *model) allowRetry(s state) {
	s.vouched = s.vouched || rules.DisallowedPlain(&m.entries[s.record].Record)
	m.ifApplied(s, event{verb: allowRetry})
}

// forget frees the key for another request. The person has not looked at the provider, and relies on the rules.
func (m *model) forget(s state) {
	did, next := m.try(s, event{verb: forget})
	if did.outcome != outcome.Applied {
		return
	}
	known := m.entries[s.record].State == store.StateCompleted // Its effects are no secret.
	for _, a := range s.accounts {
		sameKey := a.sentAs != unused && a.key == m.entries[next.record].keys[a.step]
		if a.protected && !known || sameKey {
			did.breaks = ForgetIsSafe
		}
	}
	next.accounts = [effectCount]account{} // The next request is another operation.
	m.emit(did, next)
}
