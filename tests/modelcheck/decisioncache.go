package modelcheck

import (
	"math"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// This file connects the model checker to the code under test: rules.Rules.Apply, which decides what an event, such as
// a claim, does to an idempotency record. It builds the real event for each of the model's event kinds (verbs), and
// caches the decisions. A record's shape is the record without the details that no rule reads.
//
// Each claim stores a token that identifies its worker as the record's owner. Shapes omit this token. Instead, the
// caller always uses the token "mine", and the record is rebuilt with "mine" if the caller owns it and "theirs"
// otherwise. A worker's write also carries its progress: the step that it has reached and that step's outcome.

// An ApplyFunc is [rules.Rules.Apply], or a faulty variant that the search must catch.
type ApplyFunc func(r rules.Rules, rec store.Record, ev rules.Event, now time.Time) rules.Decision

// A decisionCache assigns an ID to each record shape (see abstractRecord) and caches Apply's decisions for it. Because
// Apply is pure, each input needs to be evaluated only once, which makes it cheap to explore millions of states.
//
// The slices shapes, decisions, shapesAfterJump and strandings are indexed by shape ID and always have the same length.
// ID 0 is the absent record. Entries never change once computed. strandings caches whether a record would stay
// unfinished without anyone noticing.
type decisionCache struct {
	apply  ApplyFunc
	rules  rules.Rules
	claim  rules.Claim // the claim event that all workers send
	events [stepReportCount][verbs]rules.Event

	ids             map[abstractRecord]uint16
	shapes          []abstractRecord
	decisions       [][stepReportCount][]ruleDecision
	shapesAfterJump [][timeJumpCount]uint16
	strandings      []cachedStuckVerdict
}

// A ruleDecision is the result of applying an event to an abstract record.
type ruleDecision struct {
	known   bool
	write   bool
	newKeys bool // the write gives all steps new idempotency keys for the provider
	outcome outcome.Outcome
	owner   ownerAfterWrite
	next    uint16
	broken  Invariant
}

// An ownerAfterWrite identifies who owns the record after a write.
type ownerAfterWrite uint8

const (
	unchanged ownerAfterWrite = iota
	ownedByCaller
	ownedByNobody
)

const nobody = "nobody" // the owner token stored by an operator's decision

// A clockSkew is how far the caller's clock is ahead.
type clockSkew uint8

const (
	noSkew clockSkew = iota
	fast             // ahead by maxClockSkew, the most that the rules tolerate
	farOff           // ahead by far more than maxClockSkew
	skews
)

func (s clockSkew) duration() time.Duration {
	return [skews]time.Duration{0, maxClockSkew, 4 * tick}[s]
}

// newDecisionCache returns an empty cache. All modeled workers receive the same request from the same queue, so the
// rules never reject a claim for key reuse or a reconciler for having the wrong ReconcileGroup.
func newDecisionCache(step ApplyFunc, r rules.Rules, claim rules.Claim) *decisionCache {
	claim.Owner = mine
	claim.Fingerprint = request
	claim.ReconcileGroup = queue
	b := &decisionCache{apply: step, rules: r, claim: claim, ids: map[abstractRecord]uint16{}}
	b.internRecord(abstractRecord{}.normalized())
	return b
}

// absent is the ID that represents a missing record.
const absent = 0

// internRecord returns the ID of r, assigning one if r has not been seen before.
func (dc *decisionCache) internRecord(r abstractRecord) uint16 {
	// The time of the first attempt is used only to tell when the provider may forget an idempotency key. If no key TTL
	// is configured (only SameKey sets one), clear the time so that equivalent records share an ID.
	if dc.rules.DownstreamKeyTTL == 0 {
		r.firstAttempt = unset
		r = r.normalized()
	}
	id, ok := dc.ids[r]
	if !ok {
		if len(dc.shapes) > math.MaxUint16 {
			panic("modelcheck: too many distinct records; make sure that every counter is bounded")
		}
		id = uint16(len(dc.shapes)) //nolint:gosec // The range is checked above.
		dc.ids[r] = id
		dc.shapes = append(dc.shapes, r)
		dc.decisions = append(dc.decisions, [stepReportCount][]ruleDecision{})
		dc.shapesAfterJump = append(dc.shapesAfterJump, [timeJumpCount]uint16{})
		dc.strandings = append(dc.strandings, unexamined)
	}
	return id
}

// decide returns Apply's decision for event v on record id. owns indicates whether the caller owns the record.
func (dc *decisionCache) decide(id uint16, v eventKind, owns bool, s clockSkew) ruleDecision {
	return dc.decideWithStepProgress(workerStepReport{}, id, v, owns, s)
}

// decideWithStepProgress is like decide, but the event also carries the worker's step progress from report.
func (dc *decisionCache) decideWithStepProgress(
	report workerStepReport, id uint16, v eventKind, owns bool, s clockSkew,
) ruleDecision {
	// A page has one slot for each combination of event kind, clock skew and ownership.
	page := dc.decisions[id][report.packBits()]
	if page == nil {
		page = make([]ruleDecision, int(verbs)*int(skews)*2)
		dc.decisions[id][report.packBits()] = page
	}
	at := (int(v)*int(skews) + int(s)) * 2
	if owns {
		at++
	}
	if !page[at].known {
		page[at] = dc.decideUncached(id, eventWithCaller{v, report, dc.buildRuleEvent(v, report), owns, s})
	}
	return page[at]
}

// An eventWithCaller is an event, together with the details of its sender that the invariant checks need.
type eventWithCaller struct {
	verb     eventKind
	progress workerStepReport
	event    rules.Event
	isOwner  bool
	clock    clockSkew
}

func (dc *decisionCache) decideUncached(id uint16, ev eventWithCaller) ruleDecision {
	owner := theirs
	if ev.isOwner {
		owner = mine
	}
	rec := dc.shapes[id].toStoreRecord(owner)
	d := dc.apply(dc.rules, rec, ev.event, fixedNow().Add(ev.clock.duration()))
	rd := ruleDecision{known: true, write: d.Write, outcome: d.Outcome, next: id, broken: dc.violations(rec, ev, d)}
	if !d.Write {
		return rd
	}
	rd.next = dc.internRecord(abstractRecordOf(*d.Next))
	// KeyEpoch is a counter in each step's key. An operator's retry may raise it, so that the provider does not replay
	// a cached decline.
	rd.newKeys = d.Next.Downstream.KeyEpoch > rec.Downstream.KeyEpoch
	switch {
	case d.Next.Lease.Owner == nobody: // An operator's decision revoked the last worker's ownership.
		rd.owner = ownedByNobody
	case d.Next.Lease.Owner == mine && !ev.isOwner: // The caller created the record or took it over.
		rd.owner = ownedByCaller
	}
	return rd
}

// A timeJump is an amount by which the clock advances in one move: half a lease, a day, or the window for which a
// finished record is kept.
type timeJump uint8

const (
	aTick timeJump = iota
	aDay
	aWindow
	timeJumpCount
)

func (j timeJump) length() time.Duration { return [timeJumpCount]time.Duration{tick, day, window}[j] }

func (dc *decisionCache) recordAfterTimeJump(id uint16, jump timeJump) uint16 {
	if id == absent {
		return id
	}
	if dc.shapesAfterJump[id][jump] == 0 { // 0 means not cached, since aging never yields the absent record (ID 0).
		next := dc.internRecord(dc.shapes[id].agedBy(jump.length()))
		dc.shapesAfterJump[id][jump] = next
	}
	return dc.shapesAfterJump[id][jump]
}

// mayLookUpAtProvider reports whether a reconciler with clock skew s may query the provider about the record. The
// reconciler must wait until lookupDelay after both the lease's expiry and the owner's last write, or it could miss a
// request that is still in flight.
func (dc *decisionCache) mayLookUpAtProvider(id uint16, s clockSkew) bool {
	return !fixedNow().Add(s.duration()).Before(dc.shapes[id].toStoreRecord(theirs).NextLookupAt(lookupDelay))
}

// An eventKind identifies one variant of an event. Worker events come first, followed by reconciler events and then
// operator events. Voiding means making the provider permanently reject a step's idempotency key.
type eventKind uint8

const (
	nothing eventKind = iota
	claim
	renew
	startStep
	startRenamedStep // starts a step that a deploy has renamed
	complete
	fail             // the handler reports a permanent error, such as a decline
	plainError       // an error that leaves it unclear whether there was an effect
	drained          // a plain error during shutdown, which does not count as an attempt
	notCommitted     // an error that rules out any effect beyond the completed steps
	lastPlainError   // plainError wrapped in dedupe.GiveUp, which asks for no more retries
	lastNotCommitted // notCommitted wrapped in dedupe.GiveUp
	lastDecline      // fail wrapped in dedupe.GiveUp
	neverStarted     // the worker releases its claim without having run the handler
	unclearResult    // a step returns an empty id or wraps a nil error
	markUnknown
	withdraw       // cancels a claim that tried to create the record but got no response
	withdrawKnown  // like withdraw, but the claim tried to update the current revision
	withdrawBefore // like withdraw, but the claim tried to update an earlier revision
	endOfOwnerVerbs
	beginReconcile
	beginReconcileVoiding
	resolveCompleted
	resolveHappened  // the interrupted step took effect, and the rest of the handler must still run
	resolveRetryable // the lookup found no effect
	resolveFailed    // no effect was found after voiding the keys, and the operation fails
	voidRetryable    // no effect was found after voiding the keys, and the operation may run again
	operatorCompleted
	operatorHappened
	operatorRetryable
	operatorTerminated
	operatorFailed // must be rejected: a customer who was paid by hand would see "failed" and reorder
	overrideAllowRetry
	verbs
)

func (k eventKind) String() string {
	return [verbs]string{
		"nothing", "claim", "renew", "start_step", "start_step (renamed)", "complete", "fail (Permanent)",
		"release (plain error)", "release (plain error during shutdown)",
		"release (NotCommitted)", "release (GiveUp of a plain error)", "release (GiveUp of NotCommitted)",
		"fail (GiveUp of Permanent)", "release (never started)",
		"mark_unknown (unclear result)", "mark_unknown (Unknown)",
		"release (claim withdrawn)", "release (claim withdrawn)", "release (claim withdrawn)", "",
		"begin_reconcile", "begin_reconcile (voids)", "resolve: completed", "resolve: the step happened",
		"resolve: retryable", "resolve: failed",
		"resolve after a void: retryable",
		"operator: completed", "operator: the step happened",
		"operator: retryable", "operator: terminated", "operator: failed", "operator's allow-retry",
	}[k]
}

func (k eventKind) isByOperator() bool { return k >= operatorCompleted }

func (dc *decisionCache) buildRuleEvent(v eventKind, report workerStepReport) rules.Event {
	all := &dc.events[report.packBits()]
	if all[claim] == nil {
		*all = dc.ruleEventsByKind(report)
	}
	return all[v]
}

// ruleEventsByKind builds an event of each kind. The caller always uses the same token, so whether it is the owner
// depends only on the token in the record.
func (dc *decisionCache) ruleEventsByKind(report workerStepReport) [verbs]rules.Event {
	c := dc.claim
	// Only SameKey sets a key TTL. In production, an operator resolves unknown outcomes under SameKey, but the model
	// also lets a reconciler do so. The rules accept that reconciler only if its event sets ReliesOnKey.
	keyed := dc.rules.DownstreamKeyTTL > 0
	ends := report.stepOutcomes()
	release := func(cause rules.ReleaseCause) rules.ReleaseClaim {
		return rules.ReleaseClaim{Owner: mine, Cause: cause, StepOutcomes: ends}
	}
	final := func(cause rules.ReleaseCause) rules.ReleaseClaim {
		return rules.ReleaseClaim{Owner: mine, Cause: cause, StepOutcomes: ends, GivesUp: true}
	}
	withdrawn := func(expected string) rules.ReleaseClaim {
		return rules.ReleaseClaim{Owner: mine, Cause: rules.CauseWithdrawn, Claim: &c, ExpectedRevision: expected}
	}
	// toStoreRecord always gives a reconciler's lease the token "theirs", so resolutions must use that token.
	resolve := func(to store.State, voided bool) rules.Resolve {
		return rules.Resolve{Token: theirs, To: to, Voided: voided}
	}
	operator := func(to store.State) rules.Resolve {
		return rules.Resolve{To: to, Operator: "ann", NewOwner: nobody}
	}
	happened := func(e rules.Resolve) rules.Resolve {
		e.StepTookEffect = true
		e.ProviderID = placeholderText
		return e
	}
	return [verbs]rules.Event{
		claim: c, renew: rules.RenewLease{Owner: mine, StepOutcomes: ends},
		startStep: rules.StartStep{
			Owner: mine, Step: report.step.String(), StepOutcomes: ends, EndedSteps: stepNames()[:report.step],
		},
		startRenamedStep: rules.StartStep{Owner: mine, Step: renamed.String(), EndedSteps: stepNames()[:report.step]},
		complete:         rules.Complete{Owner: mine, Result: &store.Result{Status: 200}},
		fail:             rules.FailPermanently{Owner: mine, StepOutcomes: ends},
		resolveHappened:  happened(resolve(store.StateRetryable, false)),
		operatorHappened: happened(operator(store.StateRetryable)),
		plainError:       release(rules.CausePlainError),
		drained: rules.ReleaseClaim{
			Owner: mine, Cause: rules.CausePlainError, Draining: true, StepOutcomes: ends,
		},
		notCommitted: release(rules.CauseNotCommitted), neverStarted: release(rules.CauseNeverStarted),
		lastPlainError: final(rules.CausePlainError), lastNotCommitted: final(rules.CauseNotCommitted),
		lastDecline:   rules.FailPermanently{Owner: mine, StepOutcomes: ends, GivesUp: true},
		unclearResult: rules.MarkUnknown{Owner: mine, StepOutcomes: ends, UnclearResult: true},
		markUnknown:   rules.MarkUnknown{Owner: mine, StepOutcomes: ends},
		withdraw:      withdrawn(""), withdrawKnown: withdrawn(current), withdrawBefore: withdrawn("r0"),
		beginReconcile: rules.BeginReconcile{
			Token: mine, Lease: reconcileLease, ReconcileGroup: queue, ReliesOnKey: keyed,
		},
		beginReconcileVoiding: rules.BeginReconcile{
			Token: mine, Lease: reconcileLease, ReconcileGroup: queue, ReliesOnKey: keyed, VoidsKeys: true,
		},
		resolveCompleted: resolve(store.StateCompleted, false),
		resolveRetryable: resolve(store.StateRetryable, false),
		resolveFailed:    resolve(store.StateFailed, true), voidRetryable: resolve(store.StateRetryable, true),
		operatorCompleted: operator(store.StateCompleted), operatorRetryable: operator(store.StateRetryable),
		operatorTerminated: operator(store.StateTerminated), operatorFailed: operator(store.StateFailed),
		overrideAllowRetry: rules.OperatorOverride{Action: rules.ActionAllowRetry, Operator: "ann", NewOwner: nobody},
	}
}
