package versions

import (
	"time"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An event is a [rules.Event] in a form that can be the key of a map.
type event struct {
	verb    verb
	version uint8 // an index into [World].Versions
	at      uint8 // for begin: how many of its steps the handler has passed
	ends    ends
	invited bool // for take: the reconciler's own message has met the record
	givesUp bool // for an error: the handler has wrapped it in GiveUp
}

type verb uint8

// verbs is a set of verbs.
type verbs uint32

const (
	claim verb = iota
	begin
	renew
	complete
	plainError
	bypassError // the error that replaces the success of a handler that has called none of the begun steps
	notCommitted
	permanent
	unknown
	list
	take
	foundAll
	found
	notFound
	voidedAndFailed
	runWithKey
	personCompleted
	personHappened
	personRetryable
	terminate
	allowRetry
)

func (v verb) String() string {
	return [...]string{
		"claims", "begins a step", "renews", "completes", "reports an error", "reports that it has bypassed a step",
		"reports NotCommitted", "reports Permanent", "reports Unknown",
		"lists the record", "takes the record", "finds the step, and completes", "finds the step", "finds nothing",
		"voids, finds nothing, and answers failed", "lets the step run with its key",
		"answers completed", "answers that the step happened", "answers retryable", "terminates", "allows a retry",
	}[v]
}

// ends are the ends of steps that the worker has not saved yet: the latest, and the one before it.
type ends [2]end

type end struct {
	step  step
	state store.StepState
	epoch uint8
}

func (e ends) with(latest end) ends { return ends{e[1], latest} }

func (e ends) marks() (all []store.Step) {
	for _, one := range e {
		if one.step == noStep {
			continue
		}
		mark := store.Step{Name: one.step.String(), State: one.state, Epoch: int(one.epoch)}
		if one.state == store.StepCompleted {
			mark.ProviderID = "x"
		}
		if one.state == store.StepDeclined {
			mark.DeclineReason = "x"
		}
		all = append(all, mark)
	}
	return all
}

// workerEvent returns what the ledger of version v sends for e.
func workerEvent(e event, v Version, rec *store.Record) rules.Event {
	ends := e.ends.marks()
	switch e.verb { //nolint:exhaustive // The rest are plain errors, or no events of a worker.
	case claim:
		inDoubt := stepInDoubt(rec)
		c := rules.Claim{
			Owner: claimant, Fingerprint: v.Request, Source: v.Source,
			Mode: v.Recovery.mode(), Handler: v.kind(), Job: v.Handler == Job,
			KeyedStep: v.covers(inDoubt) && v.Recovery.keyed(inDoubt),
		}
		if v.Handler == Call && v.Recovery.keyed(refund) {
			c.KeyMemory = memory
		}
		return c
	case begin:
		steps := v.Handler.steps()
		b := rules.Begin{Owner: owner, Step: steps[e.at].String(), Ends: ends}
		for _, s := range steps[:e.at] {
			b.Seen = append(b.Seen, s.String())
		}
		if v.Recovery.keyed(steps[e.at]) {
			b.KeyMemory = memory
		}
		return b
	case renew:
		return rules.Renew{Owner: owner, Ends: ends}
	case complete:
		return rules.Complete{Owner: owner}
	case notCommitted:
		return rules.Release{Owner: owner, Cause: rules.CauseNotCommitted, Ends: ends, GivesUp: e.givesUp}
	case permanent:
		return rules.Fail{Owner: owner, Ends: ends, GivesUp: e.givesUp}
	case unknown:
		return rules.Suspect{Owner: owner, Ends: ends}
	}
	return rules.Release{
		Owner: owner, Cause: rules.CausePlainError, Ends: ends, Last: e.verb == bypassError, GivesUp: e.givesUp,
	}
}

// stepInDoubt returns the step whose key a claim may rely on, or noStep. It mirrors Request.against in package engine.
func stepInDoubt(rec *store.Record) step {
	if mark, ok := rec.Interrupted(); ok {
		return stepNamed(mark.Name)
	}
	if rec.Recovery.HandlerKind == store.HandlerCall { // Its step may have no mark.
		return stepNamed(rec.Key.Operation)
	}
	return noStep
}

// reconcilerEvent returns what the reconciler of version v sends for e.
func reconcilerEvent(e event, v Version, rec *store.Record) rules.Event {
	mark, _ := rec.Interrupted()
	voids := v.Recovery == Void
	answer := rules.Resolve{Token: asker, To: store.StateRetryable, Voided: voids}
	switch e.verb { //nolint:exhaustive // The rest are notFound, or no events of a reconciler.
	case list:
		return rules.Take{}
	case take:
		t := rules.Take{Token: asker, For: time.Minute, Voids: voids, Source: v.Source}
		t.Keyed = v.Recovery.keyed(stepNamed(mark.Name))
		if e.invited {
			t.Source = rec.Recovery.Source
		}
		return t
	case foundAll:
		answer.To = store.StateCompleted
	case found:
		answer.Happened = true
		answer.ID = "x"
	case voidedAndFailed:
		answer.To = store.StateFailed
	case runWithKey:
		answer.KeyExpiresAt = mark.StartedAt.Add(memory)
	}
	return answer
}

func personEvent(v verb) rules.Event {
	answer := rules.Resolve{To: store.StateRetryable, Operator: "ann", NewOwner: nobody}
	switch v { //nolint:exhaustive // The rest are personRetryable, or no events of a person.
	case personCompleted:
		answer.To = store.StateCompleted
	case personHappened:
		answer.Happened = true
		answer.ID = "x"
	case terminate:
		answer.To = store.StateTerminated
	case allowRetry:
		return rules.Override{Action: rules.ActionAllowRetry, Operator: "ann", NewOwner: nobody}
	}
	return answer
}

// decide asks the rules what an event does to a record.
func (m *model) decide(id recordID, e event) decision {
	known := m.entries[id]
	for i := range known.decisions {
		if known.decisions[i].event == e {
			return known.decisions[i]
		}
	}
	rec, v := known.Clone(), m.Versions[e.version]
	var d rules.Decision
	switch {
	case e.verb < list:
		d = m.step(v.settings(), rec, workerEvent(e, v, &rec), now())
	case e.verb < personCompleted:
		d = m.step(v.settings(), rec, reconcilerEvent(e, v, &rec), now())
	default:
		d = m.step(commonSettings(), rec, personEvent(e.verb), now())
	}
	result := decision{event: e, next: id, outcome: d.Outcome, write: d.Write}
	if d.Write {
		result.breaks = brokenEnd(&known.Record, e.verb, d.Next)
		if !m.Exhausts {
			d.Next.Retry.Attempt = 0
		}
		if !m.readsReason(d.Next) {
			d.Next.ReasonCode = ""
		}
		result.next = m.number(*d.Next)
	}
	known.decisions = append(known.decisions, result)
	return result
}

// readsReason reports whether a decision may depend on the record's reason code. Only allow-retry reads it, to learn
// which handler was refused, and whether a terminated job was in doubt.
func (m *model) readsReason(rec *store.Record) bool {
	return m.Overrides > 0 && (rules.EndedInDoubt(rec) || rules.DisallowedPlain(rec) || rules.DisallowedJob(rec))
}
