package rules_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// A stepCase tests one rule about steps. The want string omits the fields that [TestApplyMatchesTable] already checks.
type stepCase struct {
	rule  string
	rec   store.Record
	event rules.Event
	want  string
}

type stepTopic struct {
	name  string
	cases []stepCase
}

func stepTopics() []stepTopic {
	return []stepTopic{
		{"Starting a step", startStepCases()},
		{"Ending a step", endCases()},
		{"Partially completed operations", partialCases()},
		{"Resolving a step", resolveCases()},
		{"Overrides", overrideCases()},
		{"Resolved unknown outcomes", doubtCases()},
		{"Terminating", terminateCases()},
		{"Labels", labelCases()},
		{"Unknown outcomes protected only by a downstream key", keyCases()},
		{"Changing the kind of handler", handlerCases()},
		{"Reconcile groups", reconcileGroupCases()},
		{"Request age", ageCases()},
		{"Provider outages", outageCases()},
		{"Repeated crashes", crashCases()},
		{"Giving up", giveUpCases()},
		{"History kept in terminal records", historyCases()},
		{"Imports", importCases()},
	}
}

func TestRulesForSteps(t *testing.T) {
	t.Parallel()
	limits := startState{}.rules()
	for _, topic := range stepTopics() {
		for _, c := range topic.cases {
			d := limits.Apply(&c.rec, c.event, noon)
			if got := formatStepDecision(c.rec, d); got != c.want {
				t.Errorf("%s: %s:\n got %s\nwant %s", topic.name, c.rule, got, c.want)
			}
			for _, wrong := range endViolations(limits, c.rec, c.event, d, noon) {
				t.Errorf("%s: %s", c.rule, wrong)
			}
		}
	}
}

// formatStepDecision is like [formatDecision], but omits times, tokens, modes and reasons. For a rejected event, it
// shows only the first clause of RejectReason.
func formatStepDecision(before store.Record, d rules.Decision) string {
	if d.Outcome == outcome.NotAllowed && !d.Write {
		why, _, _ := strings.Cut(strings.ReplaceAll(d.RejectReason, ";", ","), ",")
		return "not allowed: " + why
	}
	next := before
	next.State, next.Steps, next.Labels = d.Next.State, d.Next.Steps, d.Next.Labels
	next.Retry.Attempt = d.Next.Retry.Attempt
	next.Downstream.KeyEpoch = d.Next.Downstream.KeyEpoch
	next.Downstream.VoidGeneration = d.Next.Downstream.VoidGeneration
	next.UnknownEffect = d.Next.UnknownEffect
	next.ReasonCode = d.Next.ReasonCode
	next.Attention.Reasons = d.Next.Attention.Reasons
	expires := d.Write && next.State == store.StateRetryable && !d.Next.ExpiresAt.IsZero()
	d.Next = &next
	if expires {
		return formatDecision(before, d, noon) + ", may expire"
	}
	return formatDecision(before, d, noon)
}

func describeRecord(rec store.Record) string {
	parts := []string{rec.State.String(), rec.Recovery.Mode.String()}
	if rec.State == store.StateAbsent {
		return parts[0]
	}
	if rec.Imported {
		return parts[0] + ", imported"
	}
	if rec.ReasonCode != "" {
		parts = append(parts, "code "+string(rec.ReasonCode))
	}
	if rec.Recovery.HandlerKind != store.HandlerPlain {
		parts = append(parts, "handler "+string(rec.Recovery.HandlerKind))
	}
	if rec.Recovery.RepeatableJob {
		parts = append(parts, "repeatable job")
	}
	if rec.MayHaveUnrecordedEffect() {
		parts = append(parts, doubtOf(rec))
	}
	if !rec.Downstream.KeyExpiresAt.IsZero() {
		parts = append(parts, "relies on its key")
	}
	if !rec.Retry.UnavailableSince.IsZero() {
		parts = append(parts, "unavailable for "+short(noon.Sub(rec.Retry.UnavailableSince)))
	}
	if n := len(rec.Steps); n > 3 {
		parts = append(parts, fmt.Sprintf("%d steps", n))
	} else if n > 0 {
		parts = append(parts, "steps "+formatSteps(rec))
	}
	return strings.Join(parts, ", ")
}

// step parses a step description such as "pay started" or "pay completed p1".
func step(text string) store.Step {
	words := append(strings.Fields(text), "")
	state, ok := store.ParseStepState(words[1])
	if !ok {
		panic("invalid state in step description " + text)
	}
	s := store.Step{Name: words[0], StartedAt: ago(time.Minute), State: state}
	if state == store.StepCompleted {
		s.ProviderID = words[2]
	} else {
		s.DeclineReason = words[2]
	}
	return s
}

func steps(texts ...string) (all []store.Step) {
	for _, text := range texts {
		all = append(all, step(text))
	}
	return all
}

// having returns rec with the given steps. It sets UnknownEffect if any step's outcome is unknown.
func having(rec store.Record, texts ...string) store.Record {
	rec.Steps = steps(texts...)
	rec.UnknownEffect = store.UnknownEffectNone
	if slices.ContainsFunc(rec.Steps, func(m store.Step) bool { return m.State == store.StepUnknown }) {
		rec.UnknownEffect = store.UnknownEffectOpen
	}
	if rec.Partial() {
		rec.ExpiresAt = time.Time{}
	}
	return rec
}

// active returns an in-progress record with the given steps. Its mode, RerunUnlessStarted, records every step.
func active(texts ...string) store.Record { return having(running(store.RerunUnlessStarted), texts...) }

// inLookup returns a record with the given steps whose outcome is unknown and that is leased by a reconciler.
func inLookup(texts ...string) store.Record {
	return with(having(unknown(store.RerunUnlessStarted), texts...), reconcilingFor(time.Minute))
}

func operatorResolve(to store.State) rules.Resolve {
	return rules.Resolve{To: to, Operator: "ann", NewOwner: "ops"}
}

// held describes the completed first step that most test cases use.
const held = "hold completed h1"
