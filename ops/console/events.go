package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// The audit events that only the console writes.
const (
	eventViewResult = "view_result"
	eventViewBody   = "view_body"
	eventPropose    = "propose_" // followed by the verb
	eventReject     = "reject_proposal"
)

// An event is an audit entry in words.
type event struct {
	audit.Entry
	label
}

// eventsOf leaves out the announcement of a decision whose outcome follows.
func eventsOf(entries []audit.Entry) (events []event) {
	type author struct{ hash, name, reason string }
	answered := map[author]bool{}
	for _, e := range slices.Backward(entries) {
		by, announced := author{e.KeyHash, e.Operator, e.Reason}, e.Outcome == decision.OutcomeIntended
		if !announced || !answered[by] || e.Event == string(oncall.VerbRedrive) {
			events = append(events, event{Entry: e, label: describe(e)})
		}
		answered[by] = !announced
	}
	slices.Reverse(events)
	return events
}

func describe(e audit.Entry) label {
	to, _ := store.ParseState(e.To)
	switch state := stateLabel(to); {
	case e.Error == "conflict":
		return label{"Not written: the record had changed", ""}
	case e.Error != "":
		return label{"The store did not confirm a write (" + e.Error + ")", toneBad}
	case e.Outcome == decision.OutcomeIntended:
		return label{cmp.Or(map[string]string{
			eventViewResult: "Viewed the stored result", eventReject: "Rejected a proposal",
			eventPropose + "allow-retry": "Proposed to let it run again", "redrive": "Started a redrive",
			eventPropose + "fail": "Proposed to mark it as failed", eventPropose + "redrive": "Proposed a redrive",
			eventPropose + "dismiss": "Proposed to dismiss it", eventPropose + "resolve": "Proposed to complete it",
			"import":                     "Started an import",
			eventViewBody:                "Viewed a dead letter's body",
			eventPropose + "finish-step": "Proposed that the step “" + e.Step + "” took effect",
		}[e.Event], "Started “"+e.Event+"”; no outcome is recorded"), ""}
	case e.Operator != "" && e.Outcome != dedupe.OutcomeApplied.String():
		return label{"Refused by the rules", ""}
	case e.Answer != "":
		return label{"Decided: " + describeAnswer(e, state), state.Tone}
	case e.Operator != "" && e.From == store.StateAbsent.String():
		return label{"Imported it as done", state.Tone}
	case e.Operator != "" && e.From == e.To:
		return label{"Dismissed or corrected it", ""}
	case e.Operator != "" || e.Event == "resolve":
		return label{"Decided: " + strings.ToLower(state.Text), state.Tone}
	default:
		return label{describeWork(e), state.Tone}
	}
}

func describeAnswer(e audit.Entry, state label) string {
	step := "the step “" + e.Step + "” "
	switch e.Answer {
	case decision.AnswerFinished:
		return step + "took effect (" + cmp.Or(e.ProviderID, "no id") + ")"
	case decision.AnswerDeclined:
		return step + "is declined"
	}
	return step + "had no effect · " + strings.ToLower(state.Text)
}

// describeWork words what a worker or a reconciler did.
func describeWork(e audit.Entry) string {
	text := cmp.Or(map[string]string{
		"take": "Took it up to ask the provider", "claim": "A message or request arrived", "begin": "Recorded a step",
		"renew": "The lease was renewed", "dispatched": "Its outgoing messages were sent",
	}[e.Event], spelled(e.Event))
	if e.From != e.To {
		text = cmp.Or(map[string]string{
			"in_progress": "A worker claimed it", "completed": "It took effect", "failed": "It failed for good",
			"retryable": "It did not succeed, and may run again", "unknown": "Its outcome became unknown",
		}[e.To], text)
	}
	parts := []string{text}
	for _, note := range e.Notes {
		parts = append(parts, cmp.Or(map[string]string{
			"abandoned": "The previous lease had expired", "forsaken": "No message came for it",
			"contradicted": "This contradicts how it was resolved",
			"long_refused": "It has been refused for four hours",
		}[note], spelled(note)))
	}
	return strings.Join(parts, " · ")
}
