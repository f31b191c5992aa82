package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/oncall"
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
	if c.desk.Archive != nil {
		entries, err := audit.History(ctx, c.desk.Archive, rec.Key)
		if s.tell(entries); err != nil {
			s.Missing = "The audit trail could not be read: " + err.Error()
		}
	}
	if !slices.ContainsFunc(s.Events, event.isClaim) {
		s.Missing = cmp.Or(s.Missing, "The audit trail has no entries from workers, so this is only the last attempt.")
		s.insert(audit.Entry{Time: rec.ClaimedAt, Event: "claim"}, label{"A worker claimed it", toneInfo})
		if rec.State == store.StateUnknown {
			s.insert(audit.Entry{Time: rec.AttentionAt}, label{"It joined the attention list", toneWarn})
		}
	}
	for _, m := range slices.Backward(rec.Marks) {
		if !slices.ContainsFunc(s.Events, func(e event) bool { return e.Event == eventStep && e.Step == m.Step }) {
			s.insert(audit.Entry{Time: m.At}, label{"It began the step “" + m.Step + "”", toneInfo})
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
	case store.StepOpen.String():
		status = "in doubt" // The attempt is over.
	case store.StepNotBegun.String():
		status = oncall.NoEffect
	}
	return status
}

func stepEvent(step audit.Step) event {
	status := stepStatus(step)
	return event{
		Entry: audit.Entry{Time: step.Began, Event: eventStep, Step: step.Name},
		label: label{"Step “" + step.Name + "”: " + status, stepLabel(oncall.Step{Status: status}).Tone},
	}
}

// eventStep marks the events that a story makes of an entry's steps.
const eventStep = "step"

func (e event) beginsAttempt() bool {
	return e.isClaim() && e.To == "in_progress" && (e.From != e.To || len(e.Notes) > 0)
}

func (e event) isClaim() bool { return e.Event == "claim" }

// insert adds what the record knows. Its times are whole milliseconds. Within one, only a claim comes earlier.
func (s *story) insert(entry audit.Entry, l label) {
	at := 0
	for i, e := range s.Events {
		if e.Time.Before(entry.Time) || e.isClaim() && e.Time.Sub(entry.Time) < time.Millisecond {
			at = i + 1
		}
	}
	s.Events = slices.Insert(s.Events, at, event{Entry: entry, label: l})
}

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
		last.label, last.Events = label{title, e.Tone}, append(last.Events, e)
		if e.IsOutcome() && last.Took == 0 {
			last.Took = e.Duration
		}
	}
}
