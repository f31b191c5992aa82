package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// A story is an operation's timeline.
type story struct {
	Labels   map[string]string // of the last attempt, for a record that has expired
	Events   []event
	Chapters []chapter
	Attempts int
	Missing  string // what the timeline lacks, and why
}

// A chapter holds the events of one attempt, or of one person.
type chapter struct {
	label
	Events []event
	Took   time.Duration // zero if no worker has reported the attempt's end
}

func (c *Console) storyOf(ctx context.Context, rec store.Record) story {
	s := story{Missing: "This console reads no audit table, so earlier attempts and decisions are missing."}
	if c.cfg.Client.AuditReader != nil {
		entries, err := audit.History(ctx, c.cfg.Client.AuditReader, rec.Key)
		s.tell(entries)
		if err != nil {
			s.Missing = "The audit trail could not be read: " + err.Error()
		}
	}
	if rec.Role == store.RoleProduce {
		s.insert(audit.Entry{Time: rec.Lease.ClaimedAt}, label{"SendTx stored its messages", toneInfo})
	} else if !rec.Imported && !slices.ContainsFunc(s.Events, event.isClaim) {
		s.Missing = cmp.Or(s.Missing, "The audit trail has no entries from workers, so this is only the last attempt.")
		s.insert(audit.Entry{Time: rec.Lease.ClaimedAt, Event: "claim"}, label{"A worker claimed it", toneInfo})
		if rec.State == store.StateUnknown {
			s.insert(audit.Entry{Time: rec.Attention.At}, label{"It joined the attention list", toneWarn})
		}
	}
	for _, m := range slices.Backward(rec.Steps) {
		if !slices.ContainsFunc(s.Events, func(e event) bool { return e.Event == eventStep && e.Step == m.Name }) {
			s.insert(audit.Entry{Time: m.StartedAt}, label{"It began the step “" + m.Name + "”", toneInfo})
		}
	}
	s.arrange()
	return s
}

// tell puts each attempt's steps before the entry that reports them.
func (s *story) tell(entries []audit.Entry) {
	s.Missing = ""
	told := map[string]bool{} // A repeated write reports the same steps again.
	for _, e := range eventsOf(entries) {
		for _, step := range e.Steps {
			if !told[step.Name] {
				s.Events = append(s.Events, stepEvent(step))
			}
			told[step.Name] = true
		}
		if e.beginsAttempt() {
			clear(told)
			s.Labels = e.Labels
		}
		if e.Key == "" && e.From == "in_progress" && e.To != "completed" && e.Operator == "" && e.IsOutcome() {
			s.Missing = "To see each attempt's error, set Details in your workers' audit.Config."
		}
		s.Events = append(s.Events, e)
	}
}

func stepStatus(step audit.Step) string {
	status := strings.ReplaceAll(step.State, "_", " ")
	switch step.State {
	case store.StepStarted.String():
		status = "in doubt" // The attempt is over.
	case store.StepNotStarted.String():
		status = admin.NoEffect
	}
	return status
}

func stepEvent(step audit.Step) event {
	status := stepStatus(step)
	return event{
		Entry: audit.Entry{Time: step.Began, Event: eventStep, Step: step.Name},
		label: label{"Step “" + step.Name + "”: " + status, stepLabel(admin.Step{Status: status}).Tone},
	}
}

// eventStep marks the events that a story makes of an entry's steps.
const eventStep = "step"

func (e event) beginsAttempt() bool {
	return e.isClaim() && e.To == "in_progress" && (e.From != e.To || len(e.Notes) > 0)
}

func (e event) isClaim() bool { return e.Event == "claim" }

// insert adds an event that only the record knows, in order of time.
// A record's times are cut to milliseconds, so a claim of the same millisecond counts as earlier.
func (s *story) insert(entry audit.Entry, l label) {
	at := 0
	for i, e := range s.Events {
		if e.Time.Before(entry.Time) || e.isClaim() && e.Time.Sub(entry.Time) < time.Millisecond {
			at = i + 1
		}
	}
	s.Events = slices.Insert(s.Events, at, event{Entry: entry, label: l})
}

// arrange cuts the events into chapters.
func (s *story) arrange() {
	attempt := "Last attempt"
	for i, e := range s.Events {
		if e.beginsAttempt() {
			s.Attempts++ // An entry's own count starts again when a retry is allowed.
			attempt = "Attempt " + number(s.Attempts)
		}
		title := cmp.Or(e.Operator, attempt)
		if e.Event == "take" || e.Event == "resolve" {
			title = cmp.Or(e.Operator, "Reconciler")
		}
		if i == 0 || s.Chapters[len(s.Chapters)-1].Text != title {
			s.Chapters = append(s.Chapters, chapter{})
		}
		last := &s.Chapters[len(s.Chapters)-1]
		last.label = label{title, e.Tone}
		last.Events = append(last.Events, e)
		if e.IsOutcome() && last.Took == 0 {
			last.Took = e.Duration
		}
	}
}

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
		by, announced := author{e.KeyHash, e.Operator, e.Reason}, e.Outcome == admin.OutcomeIntended
		if !announced || !answered[by] || e.Event == string(admin.VerbRedrive) {
			events = append(events, event{Entry: e, label: describe(e)})
		}
		answered[by] = !announced
	}
	slices.Reverse(events)
	return events
}

func describe(e audit.Entry) label {
	switch state := outcomeLabel(entryOutcome(e)); {
	case e.Event == audit.EventDropped:
		return label{"An entry is missing here, because it could not be read", toneBad}
	case e.Error == "conflict":
		return label{"Not written: the record had changed", ""}
	case e.Error != "":
		return label{"The store did not confirm a write (" + e.Error + ")", toneBad}
	case e.Outcome == admin.OutcomeIntended:
		return label{describeIntent(e), ""}
	case e.Operator != "" && e.Outcome != dedupe.OutcomeApplied.String():
		return label{"Not allowed by the rules", ""}
	case e.Answer != "":
		return label{"Decided: " + describeAnswer(e, state), state.Tone}
	case e.Event == "import":
		return label{"Imported it as " + e.To, state.Tone}
	case e.Event == string(admin.VerbResolve) && e.From == store.StateCompleted.String():
		return label{"Dropped its unsent messages, or corrected its result", ""}
	case e.Operator != "" || e.Event == "resolve":
		return label{"Decided: " + strings.ToLower(state.Text), state.Tone}
	default:
		return label{describeWork(e), state.Tone}
	}
}

// describeIntent words an entry that was stored before an operator acted.
func describeIntent(e audit.Entry) string {
	return cmp.Or(map[string]string{
		eventViewResult: "Viewed the stored result",
		eventViewBody:   "Viewed a dead letter's body",
		eventReject:     "Rejected a proposal",
		"redrive":       "Started a redrive",
		"import":        "Started an import",

		eventPropose + "complete-step": "Proposed that the step “" + e.Step + "” took effect",
		eventPropose + "resolve":       "Proposed to resolve it",
		eventPropose + "allow-retry":   "Proposed to allow a retry",
		eventPropose + "terminate":     "Proposed to terminate it",
		eventPropose + "redrive":       "Proposed a redrive",
	}[e.Event], "Started “"+e.Event+"”; no outcome is recorded")
}

func describeAnswer(e audit.Entry, state label) string {
	step := "the step “" + e.Step + "” "
	switch e.Answer {
	case admin.AnswerCompleted:
		return step + "took effect (" + cmp.Or(e.ProviderID, "no id") + ")"
	case admin.AnswerDeclined:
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
			"in_progress": "A worker claimed it", "completed": "It completed", "failed": "It failed for good",
			"retryable": "It did not succeed, and may run again", "unknown": "Its outcome became unknown",
			"terminated": "It was terminated, because it failed after an attempt that may have taken effect",
		}[e.To], text)
	}
	parts := []string{text}
	for _, note := range e.Notes {
		parts = append(parts, cmp.Or(map[string]string{
			"abandoned": "The previous lease had expired", "never_redelivered": "No message came for it",
			"contradicted": "This contradicts how it was resolved",
			"long_refused": "It has been refused for four hours",
			noteDeclined:   "Its last step was declined",
		}[note], spelled(note)))
	}
	return strings.Join(parts, " · ")
}

// droppedSteps returns the steps that only the audit trail still knows. The trail may lag or lose entries. So it is
// believed only about a step that has ended for good, or where the record itself rules out an effect.
func droppedSteps(rec store.Record, events []event) []admin.Step {
	return slices.DeleteFunc(lastSteps(events), func(s admin.Step) bool {
		switch {
		case slices.ContainsFunc(rec.Steps, func(m store.Step) bool { return m.Name == s.Name }):
			return true
		case s.Status == admin.NoEffect:
			return rec.State != store.StateRetryable || rec.MayHaveEffect()
		}
		return !rec.Finished() || s.Status == "in doubt"
	})
}

// lastSteps returns the last report of each step. The trail has a provider's id only if a person gave it.
func lastSteps(events []event) (steps []admin.Step) {
	note := func(name, status, id string) {
		steps = slices.DeleteFunc(steps, func(s admin.Step) bool { return s.Name == name })
		steps = append(steps, admin.Step{Step: store.Step{Name: name, ProviderID: id}, Status: status})
	}
	for _, e := range events {
		if e.beginsAttempt() && e.From == store.StateAbsent.String() {
			steps = nil // They belong to an earlier record with this key.
		}
		for _, step := range e.Steps {
			note(step.Name, stepStatus(step), "")
		}
		if e.Error == "" && e.Outcome == dedupe.OutcomeApplied.String() && e.Answer == admin.AnswerCompleted {
			note(e.Step, store.StepCompleted.String(), e.ProviderID)
		}
	}
	return steps
}
