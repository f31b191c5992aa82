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

// A stepCase is one rule for steps. Its want leaves out the fields that [TestStepCells] already checks.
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
		{"Beginning a step", beginCases()},
		{"Ending a step", endCases()},
		{"Half-done operations", halfDoneCases()},
		{"Answers for a step", answerCases()},
		{"Overrides", overrideCases()},
		{"Labels", labelCases()},
		{"A doubt that only a key protects", keyCases()},
		{"Another kind of handler", handlerCases()},
		{"Who may answer", sourceCases()},
		{"Age", ageCases()},
		{"Refusals by the provider", refusalCases()},
		{"Giving up", giveUpCases()},
		{"What a finished record keeps", storyCases()},
		{"Imports", importCases()},
	}
}

func TestRulesForSteps(t *testing.T) {
	t.Parallel()
	limits := startState{}.rules()
	for _, topic := range stepTopics() {
		for _, c := range topic.cases {
			d := limits.Step(&c.rec, c.event, noon)
			if got := stepVerdict(c.rec, d); got != c.want {
				t.Errorf("%s:\n got %s\nwant %s", c.rule, got, c.want)
			}
		}
	}
}

// stepVerdict is [verdictOf] without times, tokens, modes and reasons. Of a Why, it shows the first clause.
func stepVerdict(before store.Record, d rules.Decision) string {
	if d.Outcome == outcome.NotAllowed && !d.Write {
		why, _, _ := strings.Cut(strings.ReplaceAll(d.Why, ";", ","), ",")
		return "not allowed: " + why
	}
	next := before
	next.State, next.Marks, next.Labels = d.Next.State, d.Next.Marks, d.Next.Labels
	next.Attempt, next.KeyEpoch, next.Generation = d.Next.Attempt, d.Next.KeyEpoch, d.Next.Generation
	next.MayHaveEffect, next.NeedsAttention = d.Next.MayHaveEffect, d.Next.NeedsAttention
	expires := d.Write && next.State == store.StateRetryable && !d.Next.ExpiresAt.IsZero()
	d.Next = &next
	if expires {
		return verdictOf(before, d, noon) + ", may expire"
	}
	return verdictOf(before, d, noon)
}

func stepsOf(rec store.Record) string {
	parts := []string{rec.State.String(), rec.Mode.String()}
	if rec.State == store.StateAbsent {
		return parts[0]
	}
	if rec.Handler != store.HandlerPlain {
		parts = append(parts, "handler "+string(rec.Handler))
	}
	if rec.MayHaveEffect {
		parts = append(parts, "doubtful")
	}
	if !rec.KeyExpiresAt.IsZero() {
		parts = append(parts, "relies on its key")
	}
	if !rec.RefusedSince.IsZero() {
		parts = append(parts, "refused for "+short(noon.Sub(rec.RefusedSince)))
	}
	if n := len(rec.Marks); n > 3 {
		parts = append(parts, fmt.Sprintf("%d steps", n))
	} else if n > 0 {
		parts = append(parts, "marks "+marksOf(rec))
	}
	return strings.Join(parts, ", ")
}

// step reads a mark such as "pay open" or "pay finished p1".
func step(text string) store.Mark {
	words := append(strings.Fields(text), "")
	state, ok := store.ParseStepState(words[1])
	if !ok {
		panic("no state in the mark " + text)
	}
	return store.Mark{Step: words[0], At: ago(time.Minute), State: state, Text: words[2]}
}

func steps(texts ...string) (all []store.Mark) {
	for _, text := range texts {
		all = append(all, step(text))
	}
	return all
}

// having returns the record with these marks. A step in doubt makes it doubtful.
func having(rec store.Record, texts ...string) store.Record {
	rec.Marks = steps(texts...)
	rec.MayHaveEffect = slices.ContainsFunc(rec.Marks, func(m store.Mark) bool { return m.State == store.StepInDoubt })
	if rec.HalfDone() {
		rec.ExpiresAt = time.Time{}
	}
	return rec
}

// marked is a running record in the mode that marks every step.
func marked(texts ...string) store.Record { return having(running(store.RerunUnlessBegun), texts...) }

// asked is an unknown record that a reconciler has taken.
func asked(texts ...string) store.Record {
	return with(having(unknown(store.RerunUnlessBegun), texts...), takenFor(time.Minute))
}

func byPerson(to store.State) rules.Resolve {
	return rules.Resolve{To: to, Operator: "ann", NewOwner: "ops"}
}

// held is the finished first step of most cases.
const held = "hold finished h1"
